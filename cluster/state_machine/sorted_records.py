"""A sorted collection, used for waiting tasks, timers and listings.

It is a list of short sorted lists. Even with a million records, it is cheap to append a record, to
take the first one, or to remove one from the middle. None of these operations needs tombstones or
large copies. A record costs only the eight bytes of its reference, because its key is read from the
record.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator
from typing import Any, Final, Generic, TypeVar

BLOCK_RECORDS: Final = 512  # A block that reaches twice this size is split.

R = TypeVar("R")


class Ordered(Generic[R]):
    """Records by ascending key. Keys are unique. The key of a contained record must not change."""

    __slots__ = ("_blocks", "_floors", "_key", "first")

    def __init__(self, key: Callable[[R], Any]) -> None:
        # The record with the lowest key. It is cached because it is read so often.
        self.first: R | None = None
        self._key = key
        self._blocks: list[list[R]] = []
        # For each block, a lower bound of its keys. The first block may also contain lower keys.
        self._floors: list[Any] = []

    def __len__(self) -> int:
        return sum(map(len, self._blocks))

    def __iter__(self) -> Iterator[R]:
        for block in self._blocks:
            yield from block

    def get(self, key: Any) -> R | None:
        """The record with *key*, if there is one."""
        if not self._blocks:
            return None
        block = self._blocks[self._block_of(key)]
        at = bisect_left(block, key, key=self._key)
        return block[at] if at < len(block) and self._key(block[at]) == key else None

    def before(self, bound: Any) -> Iterator[R]:
        """The records with keys below *bound*, descending.

        Do not add or remove records during the iteration.
        """
        blocks = self._blocks
        for at in range(min(self._block_of(bound), len(blocks) - 1), -1, -1):
            block = blocks[at]
            for position in range(bisect_left(block, bound, key=self._key) - 1, -1, -1):
                yield block[position]

    def after(self, bound: Any) -> Iterator[R]:
        """The records with keys above *bound*, ascending.

        Do not add or remove records during the iteration.
        """
        blocks = self._blocks
        for at in range(self._block_of(bound), len(blocks)):
            block = blocks[at]
            for position in range(bisect_right(block, bound, key=self._key), len(block)):
                yield block[position]

    def add(self, record: R) -> None:
        """Insert *record* at its position."""
        blocks = self._blocks
        key = self._key(record)
        if not blocks:
            blocks.append([record])
            self._floors.append(key)
            self.first = record
            return
        last = blocks[-1]
        if self._key(last[-1]) < key:
            if len(last) < BLOCK_RECORDS:
                last.append(record)
            else:
                blocks.append([record])
                self._floors.append(key)
            return

        at = self._block_of(key)
        block = blocks[at]
        insort(block, record, key=self._key)
        self.first = blocks[0][0]
        if len(block) >= 2 * BLOCK_RECORDS:
            blocks.insert(at + 1, block[BLOCK_RECORDS:])
            self._floors.insert(at + 1, self._key(block[BLOCK_RECORDS]))
            del block[BLOCK_RECORDS:]

    def extend(self, records: list[R]) -> None:
        """Insert sorted *records*. This is fastest if they sort after all existing records."""
        blocks = self._blocks
        last = blocks[-1] if blocks else None
        if (
            last is not None
            and len(last) + len(records) <= BLOCK_RECORDS
            and self._key(last[-1]) < self._key(records[0])
        ):
            last += records
        else:
            for record in records:
                self.add(record)

    def remove(self, record: R) -> None:
        """Remove *record*, which must be present."""
        blocks = self._blocks
        at = position = 0
        block = blocks[0]
        if block[0] is not record:
            key = self._key(record)
            at = self._block_of(key)
            block = blocks[at]
            position = bisect_left(block, key, key=self._key)
            assert block[position] == record, f"{record} is missing"
        del block[position]
        if not block:
            del blocks[at]
            del self._floors[at]
        if record is self.first:
            self.first = blocks[0][0] if blocks else None

    def drain(self) -> Iterator[None]:
        """Remove everything, a few hundred records per step."""
        self.first = None
        self._floors.clear()
        while self._blocks:
            self._blocks.pop()
            yield

    def _block_of(self, key: Any) -> int:
        """The index of the block for *key*."""
        return max(bisect_right(self._floors, key) - 1, 0)
