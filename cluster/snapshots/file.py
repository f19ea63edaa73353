"""The snapshot file format: the state after a certain log entry, in frames with checksums.

`snapshot_frames.py` has the frames. The first one contains the snapshot's last log index, its term
and the members. Files are created atomically. A damaged snapshot stops the node. If the node
started with an empty state instead, it would answer as if nothing had ever been written.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgpack

from quorate.base.backups.snapshot_frames import (
    END,
    MAGIC,
    FrameDamaged,
    FrameReader,
    frame,
)
from quorate.base.errors import StorageDamaged, UnsupportedVersion
from quorate.cluster.raft.membership import Configuration, unpack
from quorate.cluster.raft.storage import Files

SNAPSHOT_FILE_VERSION = 1
READ_BYTES = 1024 * 1024
_SUFFIX = ".snapshot"


class SnapshotPoint(NamedTuple):
    """The last log entry that a snapshot contains, and the members at that time."""

    log_index: int
    term: int
    configuration: Configuration


def name_of(log_index: int, term: int) -> str:
    """The file name of the snapshot that ends at this entry. Older snapshots sort first."""
    return f"{log_index:020d}-{term:010d}{_SUFFIX}"


def index_of(name: str) -> int:
    """The index of the last entry in the snapshot *name*."""
    return int(name.split("-", 1)[0])


def names(storage: Files) -> list[str]:
    """The names of all snapshots, oldest first."""
    return [name for name in storage.names() if name.endswith(_SUFFIX)]


def contents(point: SnapshotPoint, sections: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the content of each frame of a snapshot: first *point*, then the state's sections."""
    yield msgpack.packb(
        [SNAPSHOT_FILE_VERSION, point.log_index, point.term, point.configuration.pack()]
    )
    yield from sections


def frames(contents: Iterable[bytes]) -> Iterator[bytes]:
    """The bytes of a snapshot file, in parts."""
    yield MAGIC
    for content in contents:
        yield frame(content)
    yield END


def parse_place(content: bytes, *, source: str) -> SnapshotPoint:
    """Parse the first frame of a snapshot.

    Raises:
        UnsupportedVersion: a newer program wrote it.
    """
    version, log_index, term, configuration = msgpack.unpackb(content)
    if version > SNAPSHOT_FILE_VERSION:
        raise UnsupportedVersion(
            f"the snapshot {source} has version {version}; "
            f"this program supports versions up to {SNAPSHOT_FILE_VERSION}"
        )
    return SnapshotPoint(log_index, term, unpack(configuration))


def read_contents(storage: Files, name: str) -> Iterator[bytes]:
    """Yield the content of each frame up to the end frame, after checking it.

    Raises:
        StorageDamaged: a frame is missing or damaged.
    """
    reader = FrameReader()
    offset = 0
    try:
        while not reader.is_whole:
            part = storage.read_at(name, offset, READ_BYTES)
            if not part:
                reader.finish()
            offset += len(part)
            yield from reader.feed(part)
    except FrameDamaged as error:
        raise StorageDamaged(
            f"{storage.path(name)} is {error}. If a majority of the other nodes is intact, stop "
            "this node, move its data directory away, and start it again as a new member"
        ) from None
