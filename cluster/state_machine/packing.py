"""Packs values that contain references to bodies, for snapshots and for the archive.

References are extension types of msgpack, so a `Packer` finds them wherever they are kept.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from itertools import groupby, starmap
from operator import attrgetter
from typing import Any, Final

import msgpack
import msgspec

from quorate.base.values.payloads import REFERENCE, Joined, Stored, pack_reference

STORED_TYPE: Final = 1
JOINED_TYPE: Final = 2
MANIFEST_TYPE: Final = 3
RANGE_BITS = 12  # A *range* has 4,096 consecutive numbers of bodies. The simulation lowers this.


class Manifest:
    """A body that consists of packed references. These bodies live as long as it does."""

    __slots__ = ("body", "ranges")

    def __init__(self, body: Stored, ranges: tuple[int, ...]) -> None:
        self.body: Final = body
        self.ranges: Final = ranges  # The ranges of the bodies that it lists: see `RANGE_BITS`.

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Manifest) and self.body == other.body

    def __hash__(self) -> int:
        return self.body.number

    def __repr__(self) -> str:
        return f"Manifest({self.body}, {self.ranges})"


class Packer:
    """Packs values, and notes the references in them."""

    def __init__(self) -> None:
        self.seen: list[Stored] = []
        self.manifests: list[Manifest] = []

    def pack(self, values: object) -> bytes:
        """*values* as msgpack."""
        return msgspec.msgpack.encode(values, enc_hook=self._extension)

    def references(self) -> list[Stored]:
        """Each reference that was packed, once, sorted by number."""
        self.seen.sort(key=attrgetter("number", "size", "digest"))
        return [stored for stored, _ in groupby(self.seen)]

    def _extension(self, value: object) -> object:
        if isinstance(value, Stored):
            self.seen.append(value)
            return msgspec.msgpack.Ext(STORED_TYPE, pack_reference(value))
        if isinstance(value, Joined):
            return msgspec.msgpack.Ext(JOINED_TYPE, self.pack(value.parts))
        if isinstance(value, Manifest):
            self.manifests.append(value)
            return msgspec.msgpack.Ext(MANIFEST_TYPE, self.pack((value.body, value.ranges)))
        raise TypeError(f"a snapshot cannot store a {type(value).__name__}")


def unpack(raw: bytes) -> Any:
    """The inverse of `Packer.pack`. Lists become tuples. Raises ValueError."""
    try:
        return msgpack.unpackb(raw, use_list=False, raw=False, ext_hook=_from_extension)
    except (ValueError, TypeError, struct.error, msgpack.UnpackException) as error:
        raise ValueError(f"invalid msgpack ({len(raw)} bytes): {error}") from error


def references_in(content: bytes) -> list[Stored]:
    """What a manifest with this content lists."""
    return list(starmap(Stored, REFERENCE.iter_unpack(content)))


def ranges_of(bodies: Iterable[Stored]) -> tuple[int, ...]:
    """The ranges of *bodies*, each once."""
    return tuple(dict.fromkeys([stored.number >> RANGE_BITS for stored in bodies]))


def _from_extension(code: int, raw: bytes) -> object:
    if code == STORED_TYPE:
        return Stored(*REFERENCE.unpack(raw))
    if code == JOINED_TYPE:
        return Joined(unpack(raw))
    if code == MANIFEST_TYPE:
        return Manifest(*unpack(raw))
    raise ValueError(f"unknown extension type {code}")
