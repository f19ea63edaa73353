"""Reads the state from the data directory of a stopped node. It changes no file.

A node does not store which entries are committed, so the state includes all entries of the log.
The last ones may belong to requests that were never acknowledged.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from quorate.cluster import codec
from quorate.cluster.bodies.offline import DirectoryBodies
from quorate.cluster.errors import StorageDamaged, StorageError
from quorate.cluster.raft import segments
from quorate.cluster.raft.log import REGULAR
from quorate.cluster.raft.membership import unformed
from quorate.cluster.raft.segments import Entry, Replay
from quorate.cluster.raft.storage import Files, ReadOnlyDirectory
from quorate.cluster.replication.upgrade import check_version
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.restore import Backup
from quorate.cluster.state_machine.machine import StateMachine


def read_directory(data: Path) -> Backup:
    """Read the newest snapshot in *data*, and apply the log after it.

    Raises:
        StorageError: *data* is no data directory, a node is using it, or a needed file is damaged.
        UnsupportedVersion: a newer version of Quorate wrote it.
    """
    try:
        with ReadOnlyDirectory(data) as files:
            if not segments.names(files):
                raise StorageError(f"{data} is not a node's data directory: it contains no log")
            machine, place = _snapshot(files)
            entries = _entries_after(files, place)
    except StorageDamaged as error:
        # The rest of the message says how to repair a node.
        what = str(error).partition(". ")[0]
        raise StorageDamaged(f"{what}. Use the data directory of another node") from None
    except OSError as error:
        raise StorageError(f"cannot read {data}: {error.strerror}") from error
    apply(machine, entries)
    if entries:
        place = place._replace(log_index=entries[-1][1], term=entries[-1][2])
    return Backup(machine, place)


def apply(machine: StateMachine, entries: Iterable[Entry]) -> None:
    """Apply *entries*, which follow the last entry that *machine* has applied.

    Raises:
        UnsupportedVersion: they need a newer version of Quorate.
    """
    for content, index, term in entries:
        if content[:1] != REGULAR:
            continue
        entry = codec.unpack_entry(content[1:])
        applied = machine.apply_entry(
            [command for group in entry.groups for command in group.commands],
            index=index,
            term=term,
            cluster_time_ms=entry.cluster_time_ms,
            wall_time_ms=entry.wall_time_ms,
        )
        check_version(machine)
        machine.seal(content[1:], codec.pack_outcome(machine, applied))


def _snapshot(files: Files) -> Backup:
    names, bodies = file.names(files), DirectoryBodies(files)
    if not names:
        return Backup(StateMachine(bodies=bodies), SnapshotPoint(0, 0, unformed({})))
    contents = file.read_contents(files, names[-1])
    place = file.parse_place(next(contents), source=files.path(names[-1]))
    loader = codec.StateMachineLoader(bodies)
    for section in contents:
        loader.feed(section)
    machine = loader.finish()
    check_version(machine)
    return Backup(machine, place)


def _entries_after(files: Files, place: SnapshotPoint) -> list[Entry]:
    """The log after the snapshot. Damage in segments that the snapshot covers does no harm."""
    names = segments.names(files)
    damage: StorageDamaged | None = None
    for skipped in range(len(names)):
        found = Replay(files)
        try:
            found.read(names[skipped:])
        except StorageDamaged as error:
            damage = damage or error
            continue
        entries = found.entries
        if not entries or entries[0][1] > place.log_index + 1:
            break
        if any(index == place.log_index and term != place.term for _, index, term in entries):
            return []  # The snapshot came from the leader, and replaces this log.
        return [entry for entry in entries if entry[1] > place.log_index]
    raise damage or StorageDamaged(
        f"{files.path('')} lacks the entries after {place.log_index}: a file is missing"
    )
