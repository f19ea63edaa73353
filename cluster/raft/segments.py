"""The log's segment files: how frames are written, and how the log is read at start.

A frame is a header (magic, body length, generation, body CRC, header CRC) and a msgpack list of
records. Each frame holds one generation (one atomic batch of changes), and a segment is named after
the number of its first generation.

The last frame may be *torn* (too short, or zeros from some point on). Such a frame was never fully
synced, so nothing in it was acknowledged, and it is cut off. A complete frame with a wrong checksum
is *damaged*, even if it is the last frame. Its content may have been acknowledged, so the node must
not continue without it (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage",
FAST 2018).

Segments are only appended to. Overwriting a preallocated file would sync faster, but a node could
not distinguish the gap that a power cut leaves from a damaged disk.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgpack
import msgspec

from quorate.base.crash_points import reach
from quorate.base.errors import StorageDamaged, UnsupportedVersion
from quorate.cluster.raft.storage import Files, Storage, write_file

Entry = tuple[bytes, int, int]  # Command, index, term, in pysyncobj's order.
Record = tuple[Any, ...]

VERSION = 1
SUFFIX = ".log"

# The record types. The first item of each record is its type.
ENTRY, TRUNCATE, VOTE, SEGMENT = range(4)

# Magic, body length, generation and body CRC. The CRC of these four fields follows them.
_HEADER = struct.Struct("<4sIQI")
_CRC = struct.Struct("<I")
_MAGIC = b"QLG1"
_FRAME_BYTES = _HEADER.size + _CRC.size
# The last byte of every body. If a zero is found in its place, the write was incomplete.
_END = b"\xa5"


class FramePlace(NamedTuple):
    """Where a frame is stored."""

    segment: str
    offset: int
    size: int


class Checksum(NamedTuple):
    """The size and the CRC of a segment, or of its beginning."""

    size: int = 0
    crc: int = 0

    def extended(self, content: bytes) -> Checksum:
        """The checksum after *content* was appended."""
        return Checksum(self.size + len(content), zlib.crc32(content, self.crc))


def name_of(generation: int) -> str:
    """The name of the segment that begins with *generation*. Older segments sort first."""
    return f"{generation:020d}{SUFFIX}"


def encode(generation: int, records: list[Record]) -> bytes:
    """The frame of one generation."""
    body = msgspec.msgpack.encode(records) + _END
    header = _HEADER.pack(_MAGIC, len(body), generation, zlib.crc32(body))
    return b"".join((header, _CRC.pack(zlib.crc32(header)), body))


def read_commands(storage: Storage, place: FramePlace) -> dict[int, bytes]:
    """Read the commands of one durable frame, by log index.

    Raises:
        StorageDamaged: the frame has changed since it was written.
        OSError: the segment cannot be read.
    """
    frame = storage.read_at(*place)
    body = frame[_FRAME_BYTES:]
    if len(frame) != place.size or zlib.crc32(body) != _HEADER.unpack_from(frame)[-1]:
        raise _damaged(storage.path(place.segment), place.offset, "wrong checksum of the body")
    # The record of an entry is (ENTRY, index, term, command).
    return {record[1]: record[3] for record in _records(body) if record[0] == ENTRY}


def names(storage: Files) -> list[str]:
    """The names of all segments, oldest first."""
    return [name for name in storage.names() if name.endswith(SUFFIX)]


def replay(storage: Storage) -> Replay:
    """Read all segments. If the last frame was only partly written, remove it from the disk.

    Raises:
        StorageDamaged: a frame is damaged or missing.
        UnsupportedVersion: a newer program wrote the log.
    """
    replayed = Replay(storage)
    segments = names(storage)
    if not segments:
        return replayed
    complete_frames = replayed.read(segments)
    if complete_frames:
        # Write the whole file again, because its content may exist only in the page cache. Calling
        # fsync is not enough: if an fsync failed before the restart, a second one would not write
        # the affected pages.
        reach("log.before_rewritten")
        write_file(storage, segments[-1], complete_frames)
        reach("log.after_rewritten")
    else:
        reach("log.before_torn_removed")
        storage.remove(segments[-1])  # The segment's first frame is torn, so nothing is left.
    return replayed


class Replay:
    """Rebuilds the log by reading its segments one at a time. It changes no file."""

    def __init__(self, storage: Files) -> None:
        self._storage = storage
        self.entries: list[Entry] = []
        self.term = 0
        self.voted_for: str | None = None
        self.generation = 0
        self.segment_name: str | None = None
        self.segment_size = 0
        self.segment_ends: dict[str, int] = {}  # The highest index that each segment ever held.
        self.checksums: dict[str, Checksum] = {}

    def read(self, segments: Sequence[str]) -> bytes:
        """Read the segments *segments*, oldest first. Only the last one may have a torn end.

        Returns:
            The complete frames of the last segment.

        Raises:
            StorageDamaged: a frame is damaged or missing.
            UnsupportedVersion: a newer program wrote a segment.
        """
        for name in segments[:-1]:
            self._read_segment(name, is_last=False)
        return self._read_segment(segments[-1], is_last=True)

    def _read_segment(self, name: str, *, is_last: bool) -> bytes:
        content = self._storage.read(name)
        offset = 0
        while offset < len(content):
            body = self._frame_body(name, content, offset, is_last=is_last)
            if body is None:
                break
            self._replay_records(name, offset, body)
            self.segment_ends[name] = max(self.segment_ends.get(name, 0), self._last_index())
            offset += _FRAME_BYTES + len(body)
        complete_frames = content[:offset]
        if complete_frames or not is_last:
            self.segment_name, self.segment_size = name, offset
            self.checksums[name] = Checksum().extended(complete_frames)
        return complete_frames

    def _frame_body(self, name: str, content: bytes, offset: int, *, is_last: bool) -> bytes | None:
        """The body of the frame at *offset*, or None if it is torn. Advances `generation`."""
        body_start = offset + _FRAME_BYTES
        header = content[offset : offset + _HEADER.size]
        is_only_zeros = not any(header) and not any(content[offset:])
        if len(content) < body_start or is_only_zeros:
            return self._torn(name, offset, is_last=is_last)
        magic, body_bytes, generation, body_crc = _HEADER.unpack(header)
        (header_crc,) = _CRC.unpack(content[offset + _HEADER.size : body_start])
        if zlib.crc32(header) != header_crc:
            # It is torn only if the file has nothing but zeros from the header's last byte on.
            if any(content[body_start - 1 :]):
                raise self._damaged(name, offset, "wrong checksum of the header")
            return self._torn(name, offset, is_last=is_last)
        if magic != _MAGIC:
            raise UnsupportedVersion(f"{self._storage.path(name)} has unknown format {magic!r}")
        body = content[body_start : body_start + body_bytes]
        is_short = len(body) < body_bytes
        if is_short or zlib.crc32(body) != body_crc:
            if any(content[body_start + body_bytes - 1 :]):  # Likewise, from the place of `_END`.
                raise self._damaged(name, offset, "wrong checksum of the body")
            return self._torn(name, offset, is_last=is_last)
        if self.segment_name is not None and generation != self.generation + 1:
            raise self._damaged(
                name, offset, f"generation {generation} follows generation {self.generation}"
            )
        self.generation = generation
        return body

    def _torn(self, name: str, offset: int, *, is_last: bool) -> bytes | None:
        """Handle a partly written frame: return None in the last segment, and raise in others."""
        if not is_last:
            raise self._damaged(name, offset, "a segment other than the last one ends early")
        return None

    def _damaged(self, name: str, offset: int, reason: str) -> StorageDamaged:
        return _damaged(self._storage.path(name), offset, reason)

    def _replay_records(self, name: str, offset: int, body: bytes) -> None:
        for record in _records(body):
            match record:
                case (0, int(index), int(term), bytes(command)):  # ENTRY
                    if self.entries and index != self.entries[-1][1] + 1:
                        last = self.entries[-1][1]
                        raise self._damaged(name, offset, f"entry {index} follows entry {last}")
                    self.entries.append((command, index, term))
                case (1, int(from_index)):  # TRUNCATE
                    first = self.entries[0][1] if self.entries else from_index
                    del self.entries[max(0, from_index - first) :]
                case (2, int(term), voted_for):  # VOTE
                    self.term, self.voted_for = term, voted_for
                case (3, int(version), int(term), voted_for):  # SEGMENT
                    if version > VERSION:
                        raise UnsupportedVersion(
                            f"{self._storage.path(name)} has log version {version}; "
                            f"this program supports versions up to {VERSION}"
                        )
                    self.term, self.voted_for = term, voted_for
                case _:
                    raise self._damaged(name, offset, f"unknown record type {record[:1]!r}")

    def _last_index(self) -> int:
        return self.entries[-1][1] if self.entries else 0


def _records(body: bytes) -> tuple[Record, ...]:
    records: tuple[Record, ...] = msgpack.unpackb(body[: -len(_END)], raw=False, use_list=False)
    return records


def _damaged(path: str, offset: int, reason: str) -> StorageDamaged:
    return StorageDamaged(
        f"{path} is damaged at byte {offset}: {reason}. Its content may "
        "have been acknowledged, so this node must not vote without it. If a majority of the "
        "other nodes is intact, stop this node, move its data directory away, and start it "
        "again as a new member"
    )
