"""Finds the bodies of archived tasks, by reading their manifests for one range at a time.

A *manifest* is a body that lists other bodies. A *range* is 2 ** `RANGE_BITS` body numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from quorate.base.backups.body_frames import MANIFESTS, PREFIX_BYTES
from quorate.base.values.payloads import Stored, pack_reference
from quorate.cluster.bodies.pack import References
from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.packing import RANGE_BITS, Manifest
from quorate.cluster.state_machine.parts import batches

Read = Callable[[Stored], bytes | None]  # None if the body cannot be read.


class ManifestIndex:
    """The manifests of one snapshot, by the ranges in which they list bodies."""

    def __init__(self, manifests: Iterable[Manifest]) -> None:
        by_range: dict[int, list[Stored]] = {}
        for manifest in manifests:
            for number in manifest.ranges:
                by_range.setdefault(number, []).append(manifest.body)
        self.ranges = dict(sorted(by_range.items()))
        # Hundreds of packs may lie in one range, and the collector asks for each in turn.
        self._last_read = range(0), References(b"")

    def near(self, first: int, last: int) -> list[Stored]:
        """The manifests that may list a body with a number from *first* to *last*."""
        numbers = _ranges_of(first, last)
        return list(dict.fromkeys(body for n in numbers for body in self.ranges.get(n, ())))

    def between(self, first: int, last: int, read: Read) -> tuple[list[Stored], bool]:
        """The listed bodies with these numbers, in order, and whether all manifests were read."""
        numbers = _ranges_of(first, last)
        cached_numbers, listed = self._last_read
        is_whole = True
        if cached_numbers != numbers:
            bodies, is_whole = self._read(numbers, read)
            listed = References.of(bodies)
            if is_whole:
                self._last_read = numbers, listed
        return list(listed.between(first, last)), is_whole

    def in_range(self, number: int, read: Read) -> tuple[list[Stored], bool]:
        """Like `between`, for one range. This always reads the manifests."""
        return self._read(range(number, number + 1), read)

    def _read(self, numbers: range, read: Read) -> tuple[list[Stored], bool]:
        first, last = numbers.start << RANGE_BITS, (numbers.stop << RANGE_BITS) - 1
        bodies: set[Stored] = set()
        is_whole = True
        for manifest in self.near(first, last):
            content = read(manifest)
            is_whole &= content is not None
            bodies.update(References(content or b"").between(first, last))
        return sorted(bodies, key=pack_reference), is_whole


def pack_manifests(manifests: Iterable[Manifest]) -> Iterator[bytes]:
    """The frames that name *manifests*."""
    for batch in batches(manifests):
        yield MANIFESTS + packing.Packer().pack(batch)


def manifests_in(frame: bytes) -> tuple[Manifest, ...]:
    """The manifests that *frame* names; none if it is another kind of frame."""
    return packing.unpack(frame[PREFIX_BYTES:]) if frame.startswith(MANIFESTS) else ()


def _ranges_of(first: int, last: int) -> range:
    return range(first >> RANGE_BITS, (last >> RANGE_BITS) + 1)
