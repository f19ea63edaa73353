"""The subcommands of `quorate lab`."""

from __future__ import annotations

import time
from collections.abc import Sequence

import click

from quorate.base.errors import ConfigurationError
from quorate.chaos.lab.healing import run_to_the_end
from quorate.chaos.lab.setting import TEACHING_PACE
from quorate.chaos.lab_command.connection import send, single_lab_lock, wait_for_end
from quorate.chaos.lab_command.orders import DOWN, Order, Rows
from quorate.chaos.lab_command.session import run_lab
from quorate.cli.commands.options import LEASE_SECONDS_MIN, SECONDS_MAX, Number, json_option
from quorate.cli.commands.output import print_table
from quorate.cluster.settings import ELECTION_SECONDS
from quorate.node.local.cluster import HTTP_PORT
from quorate.runtime.terminal import echo, echo_text

COLUMNS = ("name", "state", "view", "hears", "url")

_names_argument = click.argument("names", nargs=-1, required=True, metavar="NAME...")


@click.group()
def lab() -> None:
    """Run a cluster on this host and inject faults into it by hand.

    Start it with `quorate lab up`, and enter the other commands in a second terminal. These
    commands act only on the processes of this cluster.
    """


@lab.command()
@click.option("--nodes", type=click.IntRange(1, 9), default=3, show_default=True,
              help="Number of nodes.")  # fmt: skip
@click.option("--workers", type=click.IntRange(0, 100), default=2, show_default=True,
              help="Number of workers.")  # fmt: skip
@click.option("--port", type=click.IntRange(1, 65_535), default=HTTP_PORT, show_default=True,
              help="First HTTP port; ports in use are skipped.")  # fmt: skip
@click.option("--lease-seconds", type=Number(LEASE_SECONDS_MIN, SECONDS_MAX), default=3.0,
              show_default=True,
              help="Seconds that a worker keeps its tasks without a heartbeat.")  # fmt: skip
@click.option("--teaching-pace", "is_paced", is_flag=True,
              help="Slow elections and heartbeats tenfold so that you can watch them.")  # fmt: skip
def up(*, nodes: int, workers: int, port: int, lease_seconds: float, is_paced: bool) -> int:
    """Start the lab and print what happens in it, until Ctrl-C or `quorate lab down`."""

    def say(sentence: str) -> None:
        echo_text(f"{time.strftime('%H:%M:%S')}  {sentence}")

    running = run_lab(
        nodes=nodes,
        workers=workers,
        http_port=port,
        lease_seconds=lease_seconds,
        election_seconds=ELECTION_SECONDS * (TEACHING_PACE if is_paced else 1),
        say=say,
    )
    try:
        with single_lab_lock():
            run_to_the_end(running)
    except KeyboardInterrupt:
        pass  # Ctrl-C is the normal way to end the lab.
    finally:
        running.close()
    return 0


@lab.command()
@json_option
def status(*, wants_json: bool) -> None:
    """Show the nodes and workers, and how each node sees the cluster."""
    print_table(_send_order(Order("status")), COLUMNS, wants_json=wants_json)


@lab.command()
@click.argument("names", nargs=-1, metavar="[NAME...]")
@click.option("--all", "are_all", is_flag=True, help="Kill all nodes and workers at once.")
def kill(names: Sequence[str], *, are_all: bool) -> None:
    """Kill nodes or workers with SIGKILL. If you name several, they are killed at once."""
    if are_all == bool(names):
        raise click.UsageError("give either names or --all")
    _send_order(Order("kill", names))


@lab.command()
@_names_argument
def stop(names: Sequence[str]) -> None:
    """Ask nodes or workers to stop, with SIGTERM. A worker finishes its tasks first."""
    _send_order(Order("stop", names))


@lab.command()
@_names_argument
def restart(names: Sequence[str]) -> None:
    """Restart nodes or workers. The nodes keep their data."""
    _send_order(Order("restart", names))


@lab.command()
@_names_argument
def freeze(names: Sequence[str]) -> None:
    """Freeze nodes or workers with SIGSTOP, until `quorate lab heal`."""
    _send_order(Order("freeze", names))


@lab.command()
@_names_argument
def damage(names: Sequence[str]) -> None:
    """Flip one bit in the log of each given node. The nodes must be down."""
    _send_order(Order("damage", names))


@lab.command()
@_names_argument
@click.option("--one-way", "is_one_way", is_flag=True,
              help="The named nodes can send to the others, but receive nothing.")  # fmt: skip
def partition(names: Sequence[str], *, is_one_way: bool) -> None:
    """Cut the network between the named nodes and the others.

    This replaces an earlier partition.
    """
    _send_order(Order("partition", names, is_one_way=is_one_way))


@lab.command()
def heal() -> None:
    """Undo all faults: repair the network, and restart or resume every node and worker."""
    _send_order(Order("heal"))


@lab.command("add-worker")
@click.argument("count", type=click.IntRange(1, 100), default=1)
def add_worker(count: int) -> None:
    """Start COUNT more workers, by default one."""
    _send_order(Order("add-worker", workers=count))


@lab.command()
def down() -> None:
    """Stop the lab and delete its data."""
    _send_order(Order(DOWN))
    wait_for_end()
    echo("the lab was stopped, and its data was deleted")


def _send_order(order: Order) -> Rows:
    """Send a command to the lab, print what the lab did, and return the output rows."""
    reply = send(order)
    if "error" in reply:
        raise ConfigurationError(reply["error"])
    for sentence in reply["said"]:
        echo_text(sentence)
    rows: Rows = reply["rows"]
    return rows
