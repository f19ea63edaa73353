"""The format of a *pack*: a file of bodies that is written once and never changes.

It has a header, a table of references sorted by number, and the contents in the same order. The
table and the header are repeated at the end, so that one damaged byte cannot hide all bodies. Its
name has the first and the last number, and the table's digest. So two packs with the same name hold
the same bodies.
"""

from __future__ import annotations

import re
import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate, starmap
from operator import itemgetter
from typing import NamedTuple

from quorate.base.errors import StorageDamaged
from quorate.base.values.payloads import REFERENCE, Stored, digest_of, pack_reference
from quorate.cluster.raft.storage import Files

_MAGIC = b"QPK1"
_HEADER = struct.Struct(">4sI")  # The magic number, and the size of the table.
_NAME = re.compile(r"(\d{16})-(\d{16})-[0-9a-f]{32}\.pack")
PART_BYTES = 1024 * 1024  # How much of a pack is read or written at a time.
_RUN_BYTES = 64 * 1024  # Bodies within this distance are read with one call.


class References:
    """Sorted references, kept packed because there may be millions."""

    def __init__(self, raw: bytes) -> None:
        self.raw = raw

    @classmethod
    def of(cls, bodies: Iterable[Stored]) -> References:
        """Pack *bodies*, which are sorted."""
        return cls(b"".join(map(pack_reference, bodies)))

    def __len__(self) -> int:
        return len(self.raw) // REFERENCE.size

    def __getitem__(self, position: int) -> bytes:
        return self.raw[position * REFERENCE.size : (position + 1) * REFERENCE.size]

    def __iter__(self) -> Iterator[Stored]:
        return starmap(Stored, REFERENCE.iter_unpack(self.raw))

    def position_of(self, number: int) -> int:
        """The position of the first reference with this number or a higher one."""
        return bisect_left(self, number.to_bytes(8))

    def between(self, first: int, last: int) -> References:
        """The references with the numbers from *first* to *last*."""
        start, stop = self.position_of(first), self.position_of(last + 1)
        return References(self.raw[start * REFERENCE.size : stop * REFERENCE.size])


class Pack(NamedTuple):
    """A pack's file name, the first and the last number of its bodies, and its size in bytes."""

    name: str
    first: int
    last: int
    size: int

    def holds_exactly(self, references: References) -> bool:
        """Whether *references* equals the pack's table. This reads no file."""
        return self.name == _name_of(self.first, self.last, references)


class Table:
    """Where the bodies of one pack are."""

    def __init__(self, files: Files, pack: Pack) -> None:
        """Read the table. Raises `StorageDamaged` or `OSError`."""
        references = _read_table(files, pack, at_end=False) or _read_table(files, pack, at_end=True)
        if references is None:
            raise StorageDamaged(f"the table of {files.path(pack.name)} is damaged")
        self.references = references
        sizes = (size for _, size, _ in REFERENCE.iter_unpack(references.raw))
        self.offsets = array("Q", accumulate(sizes, initial=_HEADER.size + len(references.raw)))
        self._numbers = array(
            "Q", [number for number, _, _ in REFERENCE.iter_unpack(references.raw)]
        )

    def runs(self, wanted: Iterable[Stored]) -> Iterator[list[tuple[int, Stored]]]:
        """Yield the *wanted* bodies of this pack, with offsets, in groups that one read covers."""
        run: list[tuple[int, Stored]] = []
        for offset, stored in sorted(self._places(wanted), key=itemgetter(0)):
            if run and offset + stored.size - run[0][0] > _RUN_BYTES:
                yield run
                run = []
            run.append((offset, stored))
        if run:
            yield run

    def _places(self, wanted: Iterable[Stored]) -> Iterator[tuple[int, Stored]]:
        numbers, raw = self._numbers, self.references.raw
        for stored in wanted:
            at = bisect_left(numbers, stored.number)
            while at < len(numbers) and numbers[at] == stored.number:
                if raw.startswith(pack_reference(stored), at * REFERENCE.size):
                    yield self.offsets[at], stored
                at += 1


def has_both_tables(files: Files, pack: Pack) -> bool:
    """Whether both copies of the table are intact. Raises `OSError`."""
    return all(_read_table(files, pack, at_end=at_end) for at_end in (False, True))


def listed(files: Files) -> Iterator[Pack]:
    """The packs in a directory."""
    for name in files.names():
        if match := _NAME.fullmatch(name):
            yield Pack(name, int(match[1]), int(match[2]), files.size(name))


def encode(bodies: Mapping[Stored, bytes]) -> tuple[Pack, Iterator[bytes]]:
    """Return the pack of *bodies*, which must not be empty, and its bytes in parts."""
    order = sorted(bodies, key=pack_reference)
    table = References.of(order)
    header = _HEADER.pack(_MAGIC, len(table.raw))

    def parts() -> Iterator[bytes]:
        yield header + table.raw
        for batch in batches(order, PART_BYTES):
            yield b"".join([bodies[stored] for stored in batch])
        yield table.raw + header

    first, last = order[0].number, order[-1].number
    size = 2 * (len(header) + len(table.raw)) + size_of(order)
    return Pack(_name_of(first, last, table), first, last, size), parts()


def is_intact(stored: Stored, content: bytes) -> bool:
    """Whether *content* is what *stored* refers to."""
    return digest_of(content) == stored.digest


def size_of(bodies: Iterable[Stored]) -> int:
    """The bytes of all contents together."""
    return sum(stored.size for stored in bodies)


def batches(bodies: Iterable[Stored], batch_bytes: int) -> Iterator[list[Stored]]:
    """Split *bodies* into lists, each of which ends as soon as it has *batch_bytes*."""
    batch, size = [], 0
    for stored in bodies:
        batch.append(stored)
        size += stored.size
        if size >= batch_bytes:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _read_table(files: Files, pack: Pack, *, at_end: bool) -> References | None:
    at = max(0, pack.size - _HEADER.size) if at_end else 0
    magic, size = _HEADER.unpack(files.read_at(pack.name, at, _HEADER.size).ljust(_HEADER.size))
    if magic != _MAGIC or size > pack.size - _HEADER.size:
        return None
    table = References(files.read_at(pack.name, at - size if at_end else _HEADER.size, size))
    return table if pack.holds_exactly(table) else None


def _name_of(first: int, last: int, table: References) -> str:
    return f"{first:016d}-{last:016d}-{digest_of(table.raw).hex()}.pack"
