"""`quorate backup` and `quorate restore`: save all data as a file, and start a cluster from it."""

from __future__ import annotations

import io
import os
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, BinaryIO

import click

from quorate.base import lineage
from quorate.base.backups import saving, targets
from quorate.base.errors import StorageError
from quorate.cli.commands import restored_workflows
from quorate.cli.commands.backup_options import BACKUP_FILE, encryption_option, identity_option
from quorate.cli.commands.calls import number_of_tasks, with_client
from quorate.cli.commands.maintenance import prepare_maintenance
from quorate.cli.commands.options import DIRECTORY, client_options
from quorate.cli.commands.output import as_json
from quorate.cli.commands.until import parse_until
from quorate.client.client import Client
from quorate.cluster import codec
from quorate.cluster.host import RealHost
from quorate.cluster.raft import retirement
from quorate.cluster.snapshots.file import contents, frames
from quorate.cluster.snapshots.offline import THE_END, Until, read_directory
from quorate.cluster.snapshots.restore import Backup, check_empty
from quorate.cluster.snapshots.restore import restore as write_data
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.node.backup_storage import age, places
from quorate.node.backup_storage.s3 import S3Object, S3Path
from quorate.protocol.wire.timestamps import format_ms
from quorate.runtime.terminal import echo

_STDIN = 0  # Its file descriptor.


@click.command()
@click.argument("file", type=BACKUP_FILE)
@click.option(
    "--data",
    type=DIRECTORY,
    help="Read the data directory of this stopped node, instead of asking the cluster.",
)
@click.option(
    "--until",
    metavar="INDEX|TIME",
    callback=parse_until,
    help="With --data: save the state before this log entry, or before this time.",
)
@encryption_option("--encrypt-to")
@client_options
def backup(
    *,
    file: places.Place | None,
    data: Path | None,
    until: Until | None,
    recipients: tuple[age.Recipient, ...],
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Save a consistent copy of all data as FILE, while the cluster runs.

    The copy contains everything that was acknowledged before the command. If FILE already exists,
    it is replaced only after the new copy is complete and verified. FILE may be an s3:// URL, or -
    for standard output.

    With --data, no node needs to run, and the copy contains everything that this node had received.
    """
    if until is not None and data is None:
        raise click.UsageError("--until requires --data")
    if age.has_suffix(str(file)) and not recipients:
        raise click.UsageError(
            f"{file} would not be encrypted, although its name says so: give --encrypt-to or"
            " QUORATE_BACKUP_ENCRYPT_TO"
        )
    target = _open_target(file)
    is_piped = isinstance(target, io.IOBase)
    stored = None if data is None else _read_stopped_node(data, until)

    async def work(client: Client) -> int:
        async with targets.opened(target) as opened:
            output = age.encrypted(opened, recipients)
            size = await (client.backup(output) if stored is None else _save(stored, output))
        if stored is not None and not wants_json:
            echo(f"{data} has {_summary(stored)}", err=is_piped)
        message = f"{output.name if is_piped else file}: {size:,} bytes"
        report = {"file": str(file or "-"), "bytes": size}
        echo(as_json(report) if wants_json else message, err=is_piped)
        return 0

    return with_client(url, patience, work)


@click.command()
@click.argument("file", type=BACKUP_FILE)
@click.option(
    "--data", type=DIRECTORY, help="Data directory to create; if it exists, it must be empty."
)
@click.option("--check", "is_check", is_flag=True, help="Only check that FILE can be restored.")
@click.option(
    "--maintenance/--no-maintenance",
    "is_held",
    default=None,
    help="Start the new cluster in maintenance mode, so that no timer runs and no task starts. "
    "This is the default.",
)
@click.option(
    "--replace",
    "is_replacing",
    is_flag=True,
    help="Replace the backup's cluster: its nodes stop permanently when they meet the new one.",
)
@click.option(
    "--replace-id",
    "replaced",
    metavar="ID",
    multiple=True,
    help="Replace the cluster with this id, such as that of an earlier restore. Can be repeated.",
)
@identity_option
def restore(
    *,
    file: places.Place | None,
    data: Path | None,
    identities: list[age.Identity] | None,
    is_check: bool,
    is_held: bool | None,
    is_replacing: bool,
    replaced: tuple[str, ...],
) -> int:
    """Restore the backup FILE into a data directory, from which a new cluster can start.

    Start one node with this directory, and all other nodes with empty directories. FILE may be an
    s3:// URL, or - for standard input. Give --replace unless you make a copy or practise.
    """
    if is_check == (data is not None):
        raise click.UsageError("give either --data or --check")
    options = {"--maintenance": is_held, "--replace": is_replacing, "--replace-id": replaced}
    for option, value in options.items():
        if is_check and value:
            raise click.UsageError(f"{option} requires --data")
    _check_ids(replaced)
    if data is not None:
        check_empty(data)
    source = file or io.BufferedReader(_open_standard(_STDIN, "rb", "standard input"))
    content = places.read_backup(
        source, identities or (), spool=partial(_spool, data), is_strict=is_check
    )
    _check_retired(content, replaced, is_replacing=is_replacing)
    verdict = "can be restored" if content.missing_bodies else "is complete"
    echo(f"{places.name_of(source)} {verdict}: {_summary(content)}")
    host = RealHost()
    if data is not None:
        if is_replacing:
            replaced += (_source_id(content),)
        cluster_id = lineage.successor_id(host.token(), replaced)
        prepare_maintenance(
            content.machine, is_requested=is_held is not False, date_ms=host.wall_ms()
        )
        write_data(content, data, cluster_id=cluster_id, wall_ms=host.wall_ms())
        echo(
            f"{data} is ready for a node of the new cluster {cluster_id}. Start that node with"
            " this directory, and all other nodes with empty data directories"
        )
        if replaced:
            echo(f"It replaces the cluster {', '.join(replaced)}, whose nodes stop if they meet it")
    state = content.machine.state
    is_in_mode = None if data is None else state.of(Maintenance).mode is not None
    for line in restored_workflows.lines_about(state, date_ms=host.wall_ms(), is_held=is_in_mode):
        echo(line)
    for line in restored_workflows.lines_about_schedules(state, date_ms=host.wall_ms()):
        echo(line)
    saving.check_bodies(content.missing_bodies)
    return 0


def _read_stopped_node(data: Path, until: Until | None) -> Backup:
    stored = read_directory(data, until or THE_END)
    if until is None and not stored.machine.wall_time_ms:
        raise StorageError(
            f"{data} is empty: its node has never received a cluster's data. Check that the right"
            " volume is mounted, or use the data directory of another node"
        )
    cluster_id, successor = retirement.unmarked(stored.place.configuration.cluster_id)
    if successor:
        echo(f"warning: {data} {_retired_notice(successor)}", err=True)
    elif lineage.replaced_by(cluster_id):
        echo(f"{data} is of the restored cluster {cluster_id}: prefer it to older disks", err=True)
    return stored


def _retired_notice(successor: str) -> str:
    return (
        f"is from a RETIRED node, and lacks all that the cluster {successor} has done. Restore a"
        " disk or a backup of that cluster, and use this one only for `quorate resubmit`"
    )


def _check_retired(content: Backup, replaced: tuple[str, ...], *, is_replacing: bool) -> None:
    """Warn of a retired node's backup, or refuse it if it replaces others but not its successor."""
    _, successor = retirement.unmarked(content.place.configuration.cluster_id)
    if not successor or lineage.random_part(successor) in map(lineage.random_part, replaced):
        return
    if is_replacing or replaced:
        raise StorageError(
            f"the backup {_retired_notice(successor)}. If nothing is left of that cluster, add"
            f" --replace-id {successor}: the tasks that it has finished then run again"
        )
    echo(f"warning: the backup {_retired_notice(successor)}", err=True)


def _check_ids(ids: tuple[str, ...]) -> None:
    if len(ids) >= lineage.REPLACED_MAX:  # One place is left for `--replace`.
        most = lineage.REPLACED_MAX - 1
        raise click.UsageError(f"--replace-id is given {len(ids)} times, the limit is {most}")
    for cluster_id in ids:
        if not lineage.VALID_ID.fullmatch(cluster_id):
            raise click.UsageError(
                f"--replace-id must be a cluster's id, such as 5f3a9c0e7b214d68, not {cluster_id!r}"
            )


def _source_id(content: Backup) -> str:
    cluster_id, _ = retirement.unmarked(content.place.configuration.cluster_id)
    if not lineage.VALID_ID.fullmatch(cluster_id):
        raise click.UsageError(
            "--replace needs the id of the backup's cluster, which this backup lacks. Make it"
            " again with this version of Quorate, or give --replace-id instead"
        )
    return cluster_id


async def _save(stored: Backup, target: targets.Target) -> int:
    async def parts() -> AsyncIterator[bytes]:
        for part in frames(contents(stored.place, codec.dump_state_machine(stored.machine))):
            yield part

    return await saving.save(parts(), target)


def _open_target(file: places.Place | None) -> Path | BinaryIO | targets.Target:
    """Choose where the backup goes. A name such as /dev/stdout is treated like `-`."""
    if isinstance(file, S3Path):
        target = S3Object(file)
        target.begin().discard()  # Report a wrong bucket or key before a node does any work.
        return target
    output = sys.stdout.fileno()
    with suppress(OSError):
        status = os.fstat(output)  # On Windows, all pipes and devices have the inode 0.
        if file is not None and status.st_ino and os.path.samestat(file.stat(), status):
            file = None
    return file or _open_standard(output, "wb", "standard output")


def _spool(data: Path | None) -> IO[bytes]:
    """Open a temporary file for a streamed backup's bodies, near *data*: /tmp may be in memory."""
    if data is None:
        return Path(os.devnull).open("wb")  # A check never reads them again.
    data = data.absolute()
    with targets.write_errors(f"to {data}"):
        return tempfile.TemporaryFile(dir=next(filter(Path.exists, (data, *data.parents))))


def _open_standard(descriptor: int, mode: str, name: str) -> io.FileIO:
    """Return a standard stream, unbuffered and with a *name* for messages."""
    if os.isatty(descriptor):
        raise click.UsageError(f"{name} is a terminal, and a backup is binary: use a file or pipe")
    stream = io.FileIO(descriptor, mode, closefd=False)
    stream.name = name
    return stream


def _summary(content: Backup) -> str:
    machine = content.machine
    tasks = sum(count for _, count in machine.answer(GetCounts()).by_status)
    changed_at = format_ms(machine.wall_time_ms + machine.calendar_offset_ms)
    return f"{number_of_tasks(tasks)}, last changed {changed_at}"
