"""The frames that follow the state's sections in a snapshot: the live list, and then bodies.

They can be recognised and read without loading the state. The *live list* has every reference in
the state once, sorted by number. A frame of *bodies* has references, each followed by its content.

The bodies of archived tasks are too many for the live list. Frames name their *manifests* instead.
A backup has these bodies at its end, each range after a frame that says how many are *owed*.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from quorate.base.errors import StorageDamaged
from quorate.base.values.payloads import REFERENCE, Stored, digest_of, pack_reference

REFERENCES_MAX = 4_096  # In one frame of the live list.
FRAME_BYTES_MAX = 256 * 1024  # A larger body gets a frame of its own.

# msgpack never uses the byte 0xC1, so no section begins with it.
_LIVE = b"\xc1L"
_BODIES = b"\xc1B"
MANIFESTS = b"\xc1M"
_OWED = b"\xc1O"
PREFIX_BYTES = 2


def is_section(frame: bytes) -> bool:
    """Whether *frame* is a section of the state, and not one of this module's frames."""
    return not frame.startswith(_LIVE[:1])


def is_live_list(frame: bytes) -> bool:
    """Whether *frame* is a part of the live list."""
    return frame.startswith(_LIVE)


def is_bodies(frame: bytes) -> bool:
    """Whether *frame* carries bodies."""
    return frame.startswith(_BODIES)


def unpack_reference(raw: bytes) -> Stored:
    """The inverse of `pack_reference`.

    Raises:
        StorageDamaged: *raw* has the wrong length.
    """
    if len(raw) != REFERENCE.size:
        raise StorageDamaged(f"a body's reference has {len(raw)} bytes, not {REFERENCE.size}")
    return Stored(*REFERENCE.unpack(raw))


def pack_live_list(references: Iterable[Stored]) -> Iterator[bytes]:
    """The frames that list *references*, in their order."""
    packed = map(pack_reference, references)
    while part := b"".join(islice(packed, REFERENCES_MAX)):
        yield _LIVE + part


def pack_owed(count: int) -> bytes:
    """The frame that announces *count* bodies of archived tasks."""
    return _OWED + count.to_bytes(4)


def is_owed(frame: bytes) -> bool:
    """Whether *frame* announces bodies."""
    return frame.startswith(_OWED)


def owed_bodies(frame: bytes) -> int:
    """How many bodies *frame* announces, minus those that it carries. A whole backup sums to 0."""
    if is_live_list(frame):
        return (len(frame) - PREFIX_BYTES) // REFERENCE.size
    if is_owed(frame):
        return int.from_bytes(frame[PREFIX_BYTES:])
    if not is_bodies(frame):
        return 0
    count, end = 0, PREFIX_BYTES
    while end + REFERENCE.size <= len(frame):
        _, size, _ = REFERENCE.unpack_from(frame, end)
        count += 1
        end += REFERENCE.size + size
    return -count


def pack_bodies(bodies: Iterable[tuple[Stored, bytes]]) -> Iterator[bytes]:
    """The frames that carry *bodies*. It takes no more of them than the next frame needs."""
    parts: list[bytes] = []
    size = 0
    for stored, content in bodies:
        if parts and size + len(content) > FRAME_BYTES_MAX:
            yield b"".join([_BODIES, *parts])
            parts, size = [], 0
        parts += (pack_reference(stored), content)
        size += REFERENCE.size + len(content)
    if parts:
        yield b"".join([_BODIES, *parts])


def unpack_bodies(frame: bytes) -> list[tuple[Stored, bytes]]:
    """The bodies in one frame.

    Raises:
        StorageDamaged: a body is incomplete, or does not match its digest.
    """
    bodies = []
    end = len(_BODIES)
    while end < len(frame):
        start = end + REFERENCE.size
        stored = unpack_reference(frame[end:start])
        end = start + stored.size
        content = frame[start:end]
        if len(content) != stored.size or digest_of(content) != stored.digest:
            raise StorageDamaged(f"body {stored.number} does not match its digest")
        bodies.append((stored, content))
    return bodies
