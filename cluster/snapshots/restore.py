"""Makes the data directory of a new cluster from a backup.

One node starts with this directory, and the others with empty ones. They form a new cluster as
usual. Until the cluster has formed, a candidate needs every node's vote, and only the node with the
restored data can become the leader. The backup lists no members, so the new nodes may have other
ids and addresses. The new cluster has a new cluster id, so it refuses nodes of the old cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import BinaryIO, NamedTuple

from quorate.base.backups import body_frames, snapshot_frames
from quorate.base.backups.snapshot_frames import FrameDamaged, FrameReader
from quorate.base.backups.targets import write_errors
from quorate.base.errors import StorageDamaged, StorageError, UnsupportedVersion
from quorate.base.system.volumes import describe_error
from quorate.base.values.payloads import Stored
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.bodies.offline import BackupBodies
from quorate.cluster.bodies.packs import Packs
from quorate.cluster.raft import identity
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import Configuration, Stage
from quorate.cluster.raft.storage import Directory, Storage
from quorate.cluster.settings import PACK_BYTES
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.file import READ_BYTES, SnapshotPoint
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.audit.recording import record_restore
from quorate.cluster.state_machine.machine import StateMachine

# A directory with only these entries counts as empty. A new disk or an unused node can have them.
_HARMLESS = frozenset({"lock", "lost+found"})
_GZIP_MAGIC = b"\x1f\x8b"  # RFC 1952.


class Backup(NamedTuple):
    """The content of a backup file."""

    machine: StateMachine
    place: SnapshotPoint

    @property
    def missing_bodies(self) -> int:
        """How many bodies the file lacks."""
        bodies = self.machine.state.bodies
        return bodies.missing if isinstance(bodies, BackupBodies) else 0


def read_backup(source: Path | BinaryIO) -> Backup:
    """Read and check the whole file, and raise old rules. A million tasks take about 10 seconds.

    Raises:
        StorageDamaged: the file is incomplete, damaged, or not a backup.
        UnsupportedVersion: a newer version of Quorate made it.
        StorageError: the file cannot be read.
    """
    name = str(source if isinstance(source, Path) else getattr(source, "name", "the stream"))
    try:
        bodies = BackupBodies(source if isinstance(source, Path) and source.is_file() else None)
        with source.open("rb") if isinstance(source, Path) else nullcontext(source) as opened:
            return read_parts(iter(partial(opened.read, READ_BYTES), b""), name, bodies)
    except OSError as error:
        raise StorageError(f"cannot read {name}: {describe_error(error)}") from error


def read_parts(parts: Iterable[bytes], name: str, bodies: BackupBodies) -> Backup:
    """As `read_backup`, for the bytes of the backup *name*. *bodies* gets its bodies."""
    try:
        contents = _without_bodies(_contents(parts), bodies)
        place = file.parse_place(next(contents), source=name)
        loader = codec.StateMachineLoader(bodies)
        for section in contents:
            loader.feed(section)
        machine = loader.finish()
    except FrameDamaged as error:
        raise StorageDamaged(f"{name} is {error}. Use another backup") from None
    if machine.version > NEWEST_VERSION:
        raise UnsupportedVersion(
            f"{name} comes from a newer version of Quorate, with state machine version "
            f"{machine.version}; this program supports versions up to {NEWEST_VERSION}. "
            "Upgrade Quorate first"
        )
    machine.leave_old_rules()
    return Backup(machine, place)


def _without_bodies(contents: Iterator[bytes], bodies: BackupBodies) -> Iterator[bytes]:
    offset = len(snapshot_frames.MAGIC)
    for content in contents:
        offset += snapshot_frames.FRAME_HEADER_BYTES
        bodies.missing += body_frames.owed_bodies(content)
        if body_frames.is_bodies(content):
            with write_errors("a temporary copy of the backup"):
                bodies.note(content, offset)
        else:
            yield content
        offset += len(content)


def _contents(parts: Iterable[bytes]) -> Iterator[bytes]:
    reader = FrameReader()
    for number, part in enumerate(filter(None, parts)):
        if number == 0 and part.startswith(_GZIP_MAGIC):
            raise StorageError("the backup is compressed; unpack it with gunzip first")
        yield from reader.feed(part)
    reader.finish()


def restore(backup: Backup, data: Path, *, cluster_id: str, wall_ms: int) -> None:
    """Write *backup* to the new data directory *data*, for a cluster with the id *cluster_id*.

    *wall_ms* is the current time. The new cluster's first log index and lease token are derived
    from it, so that they are higher than any that the old cluster has used.

    Raises:
        StorageError: the directory is not empty, or it cannot be written.
    """
    check_empty(data)
    storage = Directory(data)
    try:
        restore_to(backup, storage, cluster_id=cluster_id, wall_ms=wall_ms)
    except OSError as error:
        for name in storage.names():
            storage.remove(name)
        reason = describe_error(error, own_directory=data)
        raise StorageError(f"cannot write to {data}: {reason}") from error
    finally:
        storage.close()


def restore_to(backup: Backup, storage: Storage, *, cluster_id: str, wall_ms: int) -> None:
    """As `restore`, for any empty storage. It raises `OSError`."""
    machine, old = backup
    new_cluster.leap(machine, log_index=old.log_index, wall_ms=wall_ms)
    record_restore(machine.state, date_ms=wall_ms)
    configuration = Configuration(Stage.UNFORMED, cluster_id, ())
    _write(storage, machine, SnapshotPoint(machine.applied_index, old.term, configuration))


def check_empty(data: Path) -> None:
    """Raise `StorageError` unless *data* is missing or empty."""
    present = sorted(set(_names(data)) - _HARMLESS)
    if present:
        raise StorageError(
            f"{data} is not empty: it contains {present[0]}. Choose another directory, or move its "
            "content away"
        )


def _names(data: Path) -> list[str]:
    try:
        return [entry.name for entry in data.iterdir()]
    except FileNotFoundError:
        return []
    except OSError as error:
        reason = describe_error(error, own_directory=data)
        raise StorageError(f"cannot use {data}: {reason}") from error


def _write(storage: Storage, machine: StateMachine, place: SnapshotPoint) -> None:
    """Write all files.

    The identity file is written last. A node refuses a directory that has data but lacks this file,
    so no node can start from a partly restored directory.
    """
    draft = storage.open_draft()
    try:
        sections = _moved_to_packs(codec.dump_state_machine(machine), Packs(storage))
        for part in file.frames(file.contents(place, sections)):
            draft.add(part)
        draft.commit(file.name_of(place.log_index, place.term))
    finally:
        draft.discard()
    log = Log.recover(storage)
    log.setCurrentTerm(place.term, None)
    log.restart_at(place.log_index, place.term)
    try:
        log.write(log.seal())
    finally:
        log.close()
    identity.leave_unclaimed(storage)


def _moved_to_packs(frames: Iterator[bytes], packs: Packs) -> Iterator[bytes]:
    """Write the bodies in *frames* to packs, and yield the other frames."""
    bodies: dict[Stored, bytes] = {}
    size = 0
    for frame in frames:
        if not body_frames.is_bodies(frame):
            if not body_frames.is_owed(frame):
                yield frame
            continue
        bodies.update(body_frames.unpack_bodies(frame))
        size += len(frame)
        if size >= PACK_BYTES:
            packs.write(bodies)
            bodies, size = {}, 0
    packs.write(bodies)
