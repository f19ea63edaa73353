"""Which bodies archived tasks refer to. They are listed on disk, and read a range at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from quorate.cluster.bodies.pack import References
from quorate.cluster.state_machine.packing import RANGE_BITS, Manifest, pack_reference
from quorate.cluster.state_machine.payloads import Stored

Read = Callable[[Stored], bytes | None]  # None if the body cannot be read.


class ManifestIndex:
    """The manifests of one snapshot, by the ranges in which they list bodies."""

    def __init__(self, manifests: Iterable[Manifest]) -> None:
        by_range: dict[int, list[Stored]] = {}
        for manifest in manifests:
            for number in manifest.ranges:
                by_range.setdefault(number, []).append(manifest.body)
        self.ranges = dict(sorted(by_range.items()))

    def near(self, first: int, last: int) -> list[Stored]:
        """The manifests that may list a body with a number from *first* to *last*."""
        numbers = range(first >> RANGE_BITS, (last >> RANGE_BITS) + 1)
        return list(dict.fromkeys(each for at in numbers for each in self.ranges.get(at, ())))

    def between(self, first: int, last: int, read: Read) -> tuple[list[Stored], bool]:
        """The listed bodies with these numbers, in order, and whether all manifests were read."""
        found: set[Stored] = set()
        is_whole = True
        for manifest in self.near(first, last):
            content = read(manifest)
            is_whole &= content is not None
            found.update(References(content or b"").between(first, last))
        return sorted(found, key=pack_reference), is_whole

    def in_range(self, number: int, read: Read) -> tuple[list[Stored], bool]:
        """Like `between`, for one range."""
        return self.between(number << RANGE_BITS, (number + 1 << RANGE_BITS) - 1, read)
