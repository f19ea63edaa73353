"""`quorate up`: run a local cluster and report what happens, until Ctrl-C.

If a process dies, the command reports this. It restarts dead processes only on request, and with
`--reload` the workers when a file changes.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import os
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path

from quorate.base import compiled
from quorate.base.errors import ConfigurationError, QuorateError
from quorate.base.system import signals
from quorate.base.system.support import FOR_DEVELOPMENT
from quorate.base.system.volumes import describe_error
from quorate.cli.up.application import Application
from quorate.cli.up.demo import Demo, curl_commands
from quorate.cli.up.narration import Narrator, is_routine
from quorate.client import local_address
from quorate.cluster.raft.identity import is_unclaimed
from quorate.node import disk
from quorate.node.local.cluster import LocalCluster, LocalSettings, ProcessDied, raft_port_for
from quorate.runtime.event_loop import unless_set
from quorate.runtime.signals import restart_signal, stop_signals
from quorate.runtime.source_changes import SourceChanges, watched
from quorate.runtime.wording import format_count

_BUILT_IN_TASK = {"type": "process", "data": "Hello World"}
_SIZE_FILE = "up.json"  # This file in the data directory stores the cluster's number of nodes.


@dataclass(frozen=True, slots=True, kw_only=True)
class UpSettings:
    """What to start. If *data* is None, a temporary directory is used and deleted at the end."""

    data: Path | None
    nodes: int
    workers: int
    http_port: int
    lease_seconds: float = 15.0
    memory_bytes_max: int | None = None
    disk_limit: disk.DiskLimit = disk.DEFAULT  # For all nodes together.
    modules: tuple[str, ...] = ()
    wants_reload: bool = False
    wants_demo: bool = False
    ends_after_demo: bool = False


class Reporter:
    """Passes the processes' output to the narrator, and reports unexpected exits."""

    def __init__(self, narrator: Narrator) -> None:
        self._narrator = narrator
        self.expected: set[str] = set()  # Processes that are killed on purpose.
        self.is_stopping = False
        # The names of the nodes. Their DEBUG and INFO lines are hidden during shutdown.
        self.nodes: set[str] = set()
        self.dead: list[str] = []  # Processes that ended unexpectedly and were not started again.
        self._has_printed_notice = False

    def on_line(self, name: str, line: str) -> None:
        """Print a line of output. During shutdown, skip the nodes' DEBUG and INFO lines."""
        if self.is_stopping and name in self.nodes and is_routine(line):
            return
        if compiled.NOTICE in line or FOR_DEVELOPMENT in line:  # Each node says the same.
            if self._has_printed_notice:
                return
            self._has_printed_notice = True
        self._narrator.line(name, line)

    def on_exit(self, name: str, status: int) -> None:
        """Report the exit, unless it was expected."""
        if self.is_stopping or name in self.expected:
            return
        if status < 0:
            how = f"was killed by {signals.name_of(-status)}"
        else:
            how = f"ended with status {status}"
        self.dead.append(name)
        command = signals.user_request()
        text = f"{name} {how}. It is not restarted automatically. To start it again: {command}"
        self._narrator.say("died", text, process=name, status=status, command=command)


async def run_up(settings: UpSettings, narrator: Narrator) -> int:
    """Run the cluster until a signal or the end of the demo; return the exit status."""
    asked_to_stop, asked_again = stop_signals()
    asked_to_restart = restart_signal()
    with _data_directory(settings, narrator) as data:
        reporter = Reporter(narrator)
        cluster = LocalCluster(
            LocalSettings(
                data=data,
                nodes=settings.nodes,
                workers=settings.workers,
                http_port=settings.http_port,
                raft_port=raft_port_for(settings.http_port),
                modules=settings.modules,
                keep_logs=True,
                lease_seconds=settings.lease_seconds,
                memory_bytes_max=settings.memory_bytes_max,
                disk_limit=settings.disk_limit,
                reports=Path(),  # `quorate chaos run` writes reports to its working directory.
            ),
            reporter,
        )
        reporter.nodes.update(cluster.places)
        _print_skipped_ports(cluster, narrator)
        async with cluster, _as_default_cluster(cluster, narrator):
            try:
                running = _run_cluster(settings, cluster, reporter, narrator, asked_to_restart)
                return await unless_set(asked_to_stop, running) or 0
            except (QuorateError, TimeoutError) as error:
                narrator.say("failed", f"{error}.")
                return 1
            finally:
                reporter.is_stopping = True
                narrator.say("stopping", "Stopping all processes. Press Ctrl-C again to kill them.")
                await unless_set(asked_again, cluster.stop())
                if asked_again.is_set():
                    narrator.say("killing", "Killing the remaining processes.")
                    await cluster.kill_all()


async def _run_cluster(
    settings: UpSettings,
    cluster: LocalCluster,
    reporter: Reporter,
    narrator: Narrator,
    asked_to_restart: asyncio.Event,
) -> int:
    application = Application(cluster, narrator)
    watching = watched(settings.modules) if settings.wants_reload else contextlib.nullcontext()
    async with watching as changes:
        await _start(settings, cluster, application, narrator)
        if settings.wants_demo and cluster.given_up:
            names = ", ".join(cluster.given_up)
            raise QuorateError(f"--demo needs all nodes, but these could not start: {names}")
        if settings.wants_demo:
            await Demo(cluster, narrator, reporter.expected).tell()
            if settings.ends_after_demo:
                return 0
        example = application.example if settings.modules else _BUILT_IN_TASK
        narrator.say("commands", curl_commands(cluster.urls, example))
        narrator.say("running", "Press Ctrl-C to stop.")
        while True:
            if changes is None:
                await asked_to_restart.wait()
            elif files := await unless_set(asked_to_restart, changes.next()):
                narrator.say("reloading", f"{files} changed: reloading.")
                await _reload(cluster, application, changes, reporter)
                _print_process_ids(cluster, narrator)
                if example is None and application.example:
                    example = application.example
                    narrator.say("commands", curl_commands(cluster.urls, example))
                continue
            asked_to_restart.clear()
            await _restart_dead(cluster, reporter, narrator)


async def _start(
    settings: UpSettings, cluster: LocalCluster, application: Application, narrator: Narrator
) -> None:
    started = time.monotonic()
    # No time limit: a large data directory loads slowly, and a node that fails to load exits.
    await cluster.start_nodes(timeout_seconds=math.inf)
    leader = ""
    can_run = True
    if settings.modules:
        # Limits must exist before a worker takes the tasks that wait in the data directory.
        leader = await cluster.wait_ready()
        can_run = await application.apply(prints_unchanged=True)
    if not can_run and not settings.wants_reload:
        raise QuorateError("no worker was started")
    if can_run:
        await cluster.start_workers()
        try:
            leader = await cluster.wait_ready()
        except ProcessDied:
            # The application's code may end a worker, and the next change may fix that.
            if not settings.wants_reload:
                raise
    seconds = time.monotonic() - started
    _print_failed_nodes(cluster, narrator)
    nodes = len(cluster.places) - len(cluster.given_up)
    workers = sum(map(cluster.is_running, cluster.worker_names))
    narrator.say(
        "ready",
        f"{format_count(nodes, 'node')} and {format_count(workers, 'worker')} are ready"
        f" after {seconds:.1f} s; {leader} is the leader.",
        leader=leader,
        seconds=round(seconds, 3),
        urls=list(cluster.urls),
    )
    _print_process_ids(cluster, narrator)
    if not can_run:
        application.print_waiting()


async def _reload(
    cluster: LocalCluster, application: Application, changes: SourceChanges, reporter: Reporter
) -> None:
    """Stop the workers, and start them again if the new code can run."""
    workers = cluster.worker_names
    reporter.expected.update(workers)
    await cluster.stop_workers()
    reporter.expected.difference_update(workers)
    reporter.dead = [name for name in reporter.dead if name not in workers]
    changes.take()  # The import below covers what has changed while the workers stopped.
    if await application.apply(prints_unchanged=False):
        await cluster.start_workers()
    else:
        application.print_waiting()


async def _restart_dead(cluster: LocalCluster, reporter: Reporter, narrator: Narrator) -> None:
    """Start all processes again that have ended unexpectedly."""
    dead, reporter.dead = reporter.dead, []
    if not dead:
        narrator.say("running", "No process has died, so there is nothing to restart.")
    for name in dead:
        narrator.say("restarting", f"Starting {name} again.", process=name)
        start = cluster.start_node if name in cluster.places else cluster.start_worker
        await start(name)
    _print_process_ids(cluster, narrator)


@contextlib.contextmanager
def _data_directory(settings: UpSettings, narrator: Narrator) -> Iterator[Path]:
    if settings.data is not None:
        _prepare(settings.data, nodes=settings.nodes)
        yield settings.data.resolve()
        return
    with tempfile.TemporaryDirectory(prefix="quorate-", ignore_cleanup_errors=True) as directory:
        text = f"The data is in {directory} and is deleted at the end; --data DIR keeps it."
        narrator.say("data", text, data=directory)
        yield Path(directory)


def _prepare(data: Path, *, nodes: int) -> None:
    """Create the directory, or check that it was created for the same number of nodes."""
    size_file = data / _SIZE_FILE
    try:
        data.mkdir(parents=True, exist_ok=True)
        made_for = _nodes_in(data)
        if made_for is None:
            size_file.write_text(json.dumps({"nodes": nodes}) + "\n")
    except OSError as error:
        reason = describe_error(error, own_directory=data)
        raise ConfigurationError(f"--data {data} cannot be used: {reason}") from None
    if made_for is not None and made_for != nodes:
        raise ConfigurationError(
            f"--data {data} has a cluster of {format_count(made_for, 'node')}, not {nodes}:"
            f" use --nodes {made_for} or another directory"
        )
    if not os.access(data, os.W_OK | os.X_OK):
        raise ConfigurationError(f"--data {data} cannot be used: no permission to write to it")


def _nodes_in(data: Path) -> int | None:
    """Return the number of nodes that the directory was created for, or None if it is new."""
    with contextlib.suppress(FileNotFoundError, ValueError, KeyError, TypeError):
        return int(json.loads((data / _SIZE_FILE).read_text())["nodes"])
    # The file with the number of nodes is damaged, or is missing because an older version made the
    # directory. So count the nodes' directories instead. Do not count a directory that was just
    # restored from a backup, because a cluster of any size can start from it.
    used = (entry for entry in data.iterdir() if entry.is_dir() and not is_unclaimed(entry))
    numbers = (entry.name.removeprefix("node") for entry in used if entry.name.startswith("node"))
    return max((int(number) for number in numbers if number.isdecimal()), default=None)


def _print_skipped_ports(cluster: LocalCluster, narrator: Narrator) -> None:
    for passed in cluster.ports_passed_over:
        first, last = passed.ports[0], passed.ports[-1]
        are_taken = f"port {first} is" if first == last else f"ports {first} to {last} are"
        text = f"{passed.kind} {are_taken} in use, so {passed.node} uses {passed.instead}."
        narrator.say("port_taken", text, node=passed.node, wanted=first, port=passed.instead)


@contextlib.asynccontextmanager
async def _as_default_cluster(cluster: LocalCluster, narrator: Narrator) -> AsyncIterator[None]:
    """If the default port was requested, direct clients to this cluster, or report the failure."""
    if cluster.settings.http_port != local_address.PORT:
        yield
        return
    with local_address.offered(cluster.urls[0]) as is_found:
        if not is_found:
            narrator.say(
                "not_default",
                "Programs without an address do not reach this cluster, and may reach another one."
                f" Set QUORATE_URL={','.join(cluster.urls)} for them.",
                urls=list(cluster.urls),
            )
        yield


def _print_process_ids(cluster: LocalCluster, narrator: Narrator) -> None:
    pids = {name: child.pid for name, child in cluster.children.items() if child.is_running}
    listed = ", ".join(f"{name} {pid}" for name, pid in pids.items())
    narrator.say("processes", f"Process ids: {listed}.", pids=pids)


def _print_failed_nodes(cluster: LocalCluster, narrator: Narrator) -> None:
    for name, reason in cluster.given_up.items():
        text = f"{name} cannot start, so the cluster runs without it: {reason}."
        narrator.say("given_up", text, node=name, reason=reason)
