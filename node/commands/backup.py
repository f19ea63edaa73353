"""`quorate backup` and `quorate restore`: save all data as a file, and start a cluster from it."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import BinaryIO

import click

from quorate.cluster import codec
from quorate.cluster.host import RealHost
from quorate.cluster.snapshots import copies
from quorate.cluster.snapshots.file import contents, frames
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import Backup, read_backup
from quorate.cluster.snapshots.restore import restore as write_data
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway.client.client import Client
from quorate.gateway.schema.timestamps import written
from quorate.node.commands.calls import number_of_tasks, with_client
from quorate.node.commands.maintenance import prepare_maintenance
from quorate.node.commands.options import DIRECTORY, client_options
from quorate.node.commands.output import as_json
from quorate.node.terminal import echo


@click.command()
@click.argument("file", type=click.Path(allow_dash=True, readable=False))
@click.option(
    "--data",
    type=DIRECTORY,
    help="Read the data directory of this stopped node, instead of asking the cluster.",
)
@client_options
def backup(*, file: str, data: Path | None, url: str, patience: float, wants_json: bool) -> int:
    """Save a consistent copy of all data as FILE, while the cluster runs.

    The copy contains everything that was acknowledged before the command. If FILE already exists,
    it is replaced only after the new copy is complete and verified. If FILE is -, the copy goes to
    standard output.

    With --data, no node needs to run, and the copy contains everything that this node had received.
    """
    target = _target(file)
    is_piped = not isinstance(target, Path)
    stored = None if data is None else read_directory(data)

    async def work(client: Client) -> int:
        size = await (client.backup(target) if stored is None else _save(stored, target))
        if stored is not None and not wants_json:
            echo(f"{data} has {_summary(stored)}", err=is_piped)
        said = f"{_name(target)}: {size:,} bytes"
        echo(as_json({"file": file, "bytes": size}) if wants_json else said, err=is_piped)
        return 0

    return with_client(url, patience, work)


@click.command()
@click.argument("file", type=click.Path(allow_dash=True, readable=False))
@click.option(
    "--data",
    type=DIRECTORY,
    help="Data directory to create; if it exists, it must be empty.",
)
@click.option("--check", "is_check", is_flag=True, help="Only check that FILE can be restored.")
@click.option(
    "--maintenance",
    "is_held",
    is_flag=True,
    help="Start the new cluster in maintenance mode, so that no timer runs and no task starts.",
)
def restore(*, file: str, data: Path | None, is_check: bool, is_held: bool) -> int:
    """Restore the backup FILE into a data directory, from which a new cluster can start.

    Start one node with this directory, and all other nodes with empty directories. If FILE is -,
    the backup is read from standard input.
    """
    if is_check is (data is not None):
        raise click.UsageError("give either --data or --check")
    if is_held and is_check:
        raise click.UsageError("--maintenance requires --data")
    source = _standard(0, "rb", "standard input") if file == "-" else Path(file)
    content = read_backup(source)
    verdict = "can be restored" if content.missing_bodies else "is complete"
    echo(f"{_name(source)} {verdict}: {_summary(content)}")
    if data is not None:
        host = RealHost()
        cluster_id = host.token()
        prepare_maintenance(content.machine, is_asked=is_held, date_ms=host.wall_ms())
        write_data(content, data, cluster_id=cluster_id, wall_ms=host.wall_ms())
        echo(
            f"{data} is ready for a node of the new cluster {cluster_id}. Start that node with"
            " this directory, and all other nodes with empty data directories"
        )
    copies.check_bodies(content.missing_bodies)
    return 0


async def _save(stored: Backup, target: Path | BinaryIO) -> int:
    async def parts() -> AsyncIterator[bytes]:
        for part in frames(contents(stored.place, codec.dump_state_machine(stored.machine))):
            yield part

    async with copies.opened(target) as opened:
        return await copies.save(parts(), opened)


def _target(file: str) -> Path | BinaryIO:
    """Where the backup goes. Standard output has other names than `-`, such as /dev/stdout."""
    output = sys.stdout.fileno()
    try:
        is_output = file == "-" or os.path.samestat(Path(file).stat(), os.fstat(output))
    except OSError:
        is_output = False
    return _standard(output, "wb", "standard output") if is_output else Path(file)


def _standard(descriptor: int, mode: str, name: str) -> BinaryIO:
    """Return a standard stream, unbuffered and with a *name* for messages."""
    if os.isatty(descriptor):
        raise click.UsageError(f"{name} is a terminal, and a backup is binary: use a file or pipe")
    stream = io.FileIO(descriptor, mode, closefd=False)
    stream.name = name
    return stream


def _name(file: Path | BinaryIO) -> str:
    return str(file) if isinstance(file, Path) else file.name


def _summary(content: Backup) -> str:
    machine = content.machine
    tasks = sum(count for _, count in machine.answer(GetCounts()).by_status)
    made = written(machine.wall_time_ms + machine.calendar_offset_ms)
    return f"{number_of_tasks(tasks)}, last changed {made}"
