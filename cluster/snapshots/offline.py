"""Reads the state from the data directory of a stopped node. It changes no file.

A node does not store which entries are committed, so the state includes all entries of the log.
The last ones may belong to requests that were never acknowledged.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from quorate.base.errors import EntryRaised, StorageDamaged, StorageError, UnsupportedVersion
from quorate.base.system.volumes import describe_error
from quorate.cluster import codec
from quorate.cluster.agreement import trouble
from quorate.cluster.bodies.offline import DirectoryBodies
from quorate.cluster.entries import apply_entry
from quorate.cluster.raft import retirement, segments
from quorate.cluster.raft.log import REGULAR
from quorate.cluster.raft.membership import CONFIGURATION, unformed, unpack
from quorate.cluster.raft.segments import Entry, Replay
from quorate.cluster.raft.storage import Files, ReadOnlyDirectory
from quorate.cluster.replication.upgrade import check_version
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.restore import Backup
from quorate.cluster.state_machine.machine import StateMachine


class Until(NamedTuple):
    """Where a replay stops: before the entry *log_index*, or the first entry from *date_ms* on."""

    log_index: float = math.inf
    date_ms: float = math.inf  # Milliseconds since 1970.


THE_END = Until()


def read_directory(data: Path, until: Until = THE_END) -> Backup:
    """Read a snapshot in *data*, apply the log after it, and raise old rules.

    Raises:
        StorageError: *data* is no data directory, a node is using it, a needed file is damaged, or
            it does not have the state before *until*.
        EntryRaised: applying an entry has raised an exception.
        UnsupportedVersion: a newer version of Quorate wrote it.
    """
    try:
        with ReadOnlyDirectory(data) as files:
            if not segments.names(files):
                raise StorageError(f"{data} is not a node's data directory: it contains no log")
            machine, place = read_files(files, until)
            cluster_id = retirement.marked(place.configuration.cluster_id, files)
            configuration = place.configuration._replace(cluster_id=cluster_id)
            return Backup(machine, place._replace(configuration=configuration))
    except StorageDamaged as error:
        # The rest of the message says how to repair a node.
        what = str(error).partition(". ")[0]
        raise StorageDamaged(f"{what}. Use the data directory of another node") from None
    except OSError as error:
        raise StorageError(f"cannot read {data}: {describe_error(error)}") from error


def read_files(files: Files, until: Until = THE_END) -> Backup:
    """As `read_directory`, for any storage. It also raises `OSError`."""
    machine, place = _snapshot_before(files, until)
    entries = _entries_after(files, place)
    last_index = entries[-1][1] if entries else place.log_index
    if last_index < until.log_index < math.inf:
        raise StorageError(
            f"the log in {files.path('')} ends at entry {last_index}, so it does not have entry "
            f"{until.log_index}. Use the data directory of another node"
        )
    for content, _, _ in entries:
        if content[:1] == CONFIGURATION:  # It has the cluster's id, which a restore needs.
            place = place._replace(configuration=unpack(content))
    for entry in takewhile(lambda entry: _is_before(entry, until, machine), entries):
        apply(machine, [entry])
        _, index, term = entry
        place = place._replace(log_index=index, term=term)
    machine.leave_old_rules()
    return Backup(machine, place)


def apply(machine: StateMachine, entries: Iterable[Entry]) -> None:
    """Apply *entries*, which follow the last entry that *machine* has applied.

    Raises:
        EntryRaised: one of them has raised an exception.
        UnsupportedVersion: they need a newer version of Quorate.
    """
    for content, index, term in entries:
        if content[:1] != REGULAR:
            continue
        try:
            apply_entry(machine, content[1:], index, term)
        except UnsupportedVersion:
            raise
        except Exception as error:
            halt = trouble.halted(machine, content[1:], index, error)
            suspects = "".join(f" It was working on the {suspect}." for suspect in halt.suspects)
            raise EntryRaised(
                f"the replay has {halt.message}: {halt.error}.{suspects} To save the state "
                f"before that entry, run: quorate backup FILE --data DIRECTORY --until {index}"
            ) from error


def _is_before(entry: Entry, until: Until, machine: StateMachine) -> bool:
    content, index, _ = entry
    if until.date_ms == math.inf or content[:1] != REGULAR:
        return index < until.log_index
    wall_ms = codec.unpack_entry(content[1:]).wall_time_ms
    return wall_ms + machine.calendar_offset_ms < until.date_ms


def _snapshot_before(files: Files, until: Until) -> Backup:
    """The newest snapshot before *until*, or else the empty state if the whole log exists."""
    oldest = None
    for name in reversed(file.names(files)):
        oldest = _snapshot(files, name)
        machine, index = oldest.machine, oldest.place.log_index
        date_ms = machine.wall_time_ms + machine.calendar_offset_ms
        if index < until.log_index and date_ms < until.date_ms:
            return oldest
    start = SnapshotPoint(log_index=0, term=0, configuration=unformed({}))
    empty = Backup(StateMachine(bodies=DirectoryBodies(files)), start)
    if oldest is not None and not _has_whole_log(files, start):
        date = datetime.fromtimestamp(date_ms // 1000, UTC)
        raise StorageError(
            f"the oldest snapshot in {files.path('')} already contains entry {index} of "
            f"{date:%Y-%m-%dT%H:%M:%SZ}, and earlier states are gone. Use the data directory of "
            "another node, or a backup"
        )
    return empty


def _has_whole_log(files: Files, start: SnapshotPoint) -> bool:
    try:
        return bool(_entries_after(files, start))
    except StorageDamaged:
        return False


def _snapshot(files: Files, name: str) -> Backup:
    contents = file.read_contents(files, name)
    place = file.parse_place(next(contents), source=files.path(name))
    loader = codec.StateMachineLoader(DirectoryBodies(files))
    for section in contents:
        loader.feed(section)
    machine = loader.finish()
    check_version(machine)
    return Backup(machine, place)


def _entries_after(files: Files, place: SnapshotPoint) -> list[Entry]:
    """The log after the snapshot. Damage in segments that the snapshot covers does no harm."""
    names = segments.names(files)
    damage: StorageDamaged | None = None
    for skipped in range(len(names)):  # After damage, try again without the oldest segment.
        replayed = Replay(files)
        try:
            replayed.read(names[skipped:])
        except StorageDamaged as error:
            damage = damage or error
            continue
        entries = replayed.entries
        if not entries or entries[0][1] > place.log_index + 1:
            break  # The log does not reach back to the snapshot. (`entry[1]` is the index.)
        if any(index == place.log_index and term != place.term for _, index, term in entries):
            return []  # The snapshot came from the leader, and replaces this log.
        return [entry for entry in entries if entry[1] > place.log_index]
    raise damage or StorageDamaged(
        f"{files.path('')} lacks the entries after {place.log_index}: a file is missing"
    )
