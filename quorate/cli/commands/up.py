"""`quorate up`: a local cluster."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import click

from quorate.base.errors import ConfigurationError
from quorate.cli.commands.disk_option import disk_option
from quorate.cli.commands.options import (
    DIRECTORY,
    LEASE_SECONDS_MIN,
    SECONDS_MAX,
    Number,
    json_option,
    memory_option,
    option,
)
from quorate.cli.up.narration import HumanNarrator, JsonNarrator
from quorate.cli.up.running import UpSettings, run_up
from quorate.node.disk import DiskLimit
from quorate.runtime.child_process import PROGRAM


@click.command()
@option(
    "--nodes",
    variable="QUORATE_NODES",
    type=click.IntRange(1, 9),
    default=3,
    help="Number of nodes. With 3 nodes, 1 may fail; with 5 nodes, 2 may fail.",
)
@option(
    "--workers",
    variable="QUORATE_WORKERS",
    type=click.IntRange(0, 100),
    default=3,
    help="Number of workers.",
)
@option(
    "--port",
    variable="QUORATE_PORT",
    type=click.IntRange(1, 65_535),
    default=5000,
    help="First HTTP port; the Raft ports begin 2600 higher. Ports in use are skipped.",
)
@option(
    "--data",
    variable="QUORATE_DATA",
    type=DIRECTORY,
    help="Directory for the data, with a subdirectory for each node and logs/; by default a "
    "temporary one, deleted at the end.",
)
@option(
    "--app",
    "modules",
    metavar="MODULE",
    multiple=True,
    variable="QUORATE_APP",
    help="Module with handlers, limits, queues and schedules; may be given several times.",
)
@click.option(
    "--reload",
    "wants_reload",
    is_flag=True,
    help="With --app: when a Python file changes, apply the declarations again and restart the "
    "workers.",
)
@option(
    "--lease-seconds",
    variable="QUORATE_LEASE_SECONDS",
    type=Number(LEASE_SECONDS_MIN, SECONDS_MAX),
    help="Seconds without a heartbeat until a worker loses its tasks; default: 15, 3 with --demo.",
)
@memory_option
@disk_option("all nodes")
@click.option(
    "--demo", "wants_demo", is_flag=True, help="Submit tasks, kill the leader and start it again."
)
@click.option("--exit", "ends_after_demo", is_flag=True, help="Stop the cluster after the demo.")
@json_option
def up(
    *,
    nodes: int,
    workers: int,
    port: int,
    data: Path | None,
    modules: tuple[str, ...],
    wants_reload: bool,
    lease_seconds: float | None,
    memory_bytes_max: int | None,
    disk_bytes_max: DiskLimit,
    wants_demo: bool,
    ends_after_demo: bool,
    wants_json: bool,
) -> int:
    """Run a local cluster of nodes and workers, until Ctrl-C.

    The nodes and workers are child processes. The declarations of --app are applied and pruned. The
    cluster starts even if a minority of the nodes has damaged data. To restart a child that has
    died, send SIGUSR1 to this command, or press Enter on Windows.

    Ctrl-C stops the workers first, and kills what still runs after 30 s or a second Ctrl-C. Closing
    the terminal stops the cluster too.

    To see how the cluster survives the loss of its leader: quorate up --demo
    """
    if ends_after_demo and not wants_demo:
        raise click.UsageError("--exit requires --demo")
    if wants_demo and (nodes < 3 or workers < 1 or modules):
        raise ConfigurationError(
            "--demo needs at least 3 nodes (it kills one) and 1 worker, and does not support --app"
        )
    if wants_reload and not modules:
        raise click.UsageError("--reload requires --app")
    if modules and not wants_reload and (status := _check(modules)):
        return status
    settings = UpSettings(
        data=data,
        nodes=nodes,
        workers=workers,
        http_port=port,
        modules=modules,
        wants_reload=wants_reload,
        # The demo may kill a node while that node is delivering a task to a worker. The task then
        # returns to its queue after one or two heartbeats. A short lease makes heartbeats more
        # frequent, so the demo waits less.
        lease_seconds=lease_seconds or (3.0 if wants_demo else 15.0),
        memory_bytes_max=memory_bytes_max,
        disk_limit=disk_bytes_max,
        wants_demo=wants_demo,
        ends_after_demo=ends_after_demo,
    )
    return asyncio.run(run_up(settings, JsonNarrator() if wants_json else HumanNarrator()))


def _check(modules: tuple[str, ...]) -> int:
    """Import the modules as a worker would, to report errors before any node starts.

    The import runs in a subprocess, because a module may start threads and open connections.
    """
    command = (*PROGRAM, "worker", *modules, "--check", "--log-level", "warning")
    return subprocess.run(command, check=False).returncode  # noqa: S603 - Runs Quorate itself.
