"""The snapshot file format: the state after a certain log entry, in frames with checksums.

A file consists of a magic number and frames. Each frame has a length, a CRC and its content. The
first frame contains the snapshot's last log index, its term and the members. A special end frame
marks the end of the file. Files are created atomically. A damaged snapshot stops the node. If the
node started with an empty state instead, it would answer as if nothing had ever been written.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgpack

from quorate.base.errors import StorageDamaged, UnsupportedVersion
from quorate.cluster.raft.membership import Configuration, unpack
from quorate.cluster.raft.storage import Files

SNAPSHOT_FILE_VERSION = 1
MAGIC = b"QSN1"
_FRAME = struct.Struct("<II")  # The length of the content in bytes, and its CRC.
# The end frame. It is not all zeros, so that an unwritten part of a file cannot be mistaken for it.
END = _FRAME.pack(0, 0x514E4453)
FRAME_HEADER_BYTES = _FRAME.size
READ_BYTES = 1024 * 1024
_CONTENT_BYTES_MAX = 256 * 1024 * 1024  # Fits the largest archive block of rules version 4.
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


class FrameDamaged(ValueError):
    """The snapshot file is corrupt or incomplete. The message says where and why."""


class FrameReader:
    """Splits the bytes of a snapshot file into its frames, and checks each one. Does no I/O."""

    def __init__(self) -> None:
        self.is_whole = False  # Whether the end frame was read.
        self._rest = bytearray()  # Bytes after the last complete frame.
        self._offset = 0  # Where `_rest` begins in the file.

    def feed(self, part: bytes) -> Iterator[bytes]:
        """Add *part*, and yield the content of each frame that is now complete.

        Raises:
            FrameDamaged: a frame is damaged, or bytes follow the end frame.
        """
        rest = self._rest
        rest += part
        if not self._offset and not self._skip_magic():
            return
        while not self.is_whole and len(rest) >= _FRAME.size:
            length, crc = _FRAME.unpack_from(rest)
            if rest[: _FRAME.size] == END:
                self.is_whole = True
                self._skip(_FRAME.size)
                break
            if not 0 < length <= _CONTENT_BYTES_MAX:
                raise self._damaged("invalid frame header")
            if len(rest) < _FRAME.size + length:
                return
            content = bytes(rest[_FRAME.size : _FRAME.size + length])
            if zlib.crc32(content) != crc:
                raise self._damaged("wrong checksum")
            self._skip(_FRAME.size + length)
            yield content
        if self.is_whole and rest:
            raise self._damaged("bytes follow the end of the snapshot")

    def finish(self) -> None:
        """Check that nothing is missing.

        Raises:
            FrameDamaged: the file ends before the end frame.
        """
        if not self.is_whole:
            raise self._damaged("the file ends early")

    def _skip_magic(self) -> bool:
        """Check and skip the magic number. Return False if not all of its bytes have arrived."""
        if self._rest[: len(MAGIC)] != MAGIC[: len(self._rest)]:
            raise self._damaged("not a snapshot file")
        if len(self._rest) < len(MAGIC):
            return False
        self._skip(len(MAGIC))
        return True

    def _skip(self, size: int) -> None:
        del self._rest[:size]
        self._offset += size

    def _damaged(self, reason: str) -> FrameDamaged:
        return FrameDamaged(f"damaged at byte {self._offset}: {reason}")


def frame(content: bytes) -> bytes:
    return b"".join((_FRAME.pack(len(content), zlib.crc32(content)), content))
