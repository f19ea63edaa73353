"""The archived tasks that may match one filter, in the order of their submission.

Blocks have their tasks in the order in which they ended, so one page of the listing may need
hundreds of blocks, and one block may serve hundreds of pages. A search therefore reads each block
once, and keeps its candidates here for the later steps. They cannot become wrong: a row never
changes and keeps its position, and the search checks that it is still there.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from quorate.cluster.state_machine.archive.blocks import Columns
from quorate.cluster.state_machine.records.task_index import PAGE_BITS

_PLACE: Final = struct.Struct(">QQI")  # The task's number, its block, and its position there.
_ITEM_BYTES: Final = 100  # What Python adds to each block, page, candidate and row.


class Candidates:
    """An entry of the `SearchCache`."""

    def __init__(self) -> None:
        self.size = 0
        self.blocks: dict[int, None] = {}  # The blocks that were read or ruled out.
        self.unreadable: dict[int, None] = {}  # Each step tries these again.
        self.page = -1  # The page for which blocks were read last.
        self._pages: dict[int, list[bytes]] = {}  # Places, each followed by references to bodies.
        self._rows: dict[int, dict[int, bytes]] = {}  # Cached rows, by block and position.
        self._used: dict[int, tuple[int, int]] = {}  # The last step's rows, by task number.

    def add(self, block: int, columns: Columns, chosen: Mapping[int, bytes], size_max: int) -> None:
        """Note the result of `Prefilter.choose`. Cache the rows too, if they fit in *size_max*."""
        self.rule_out(block)
        pages = len(self._pages)
        for at, references in chosen.items():
            number = columns.numbers[at]
            place = _PLACE.pack(number, block, at) + references
            self._pages.setdefault(number >> PAGE_BITS, []).append(place)
            self.size += _ITEM_BYTES + len(references)
        self.size += 2 * _ITEM_BYTES * (len(self._pages) - pages)
        rows = {at: columns.rows[at] for at, references in chosen.items() if not references}
        size = _ITEM_BYTES * (2 + len(rows)) + sum(map(len, rows.values()))
        if rows and self.size + size <= size_max:
            self._rows[block] = rows
            self.size += size

    def rule_out(self, block: int) -> None:
        """Note that a block need not be read."""
        self.blocks[block] = None
        self.size += _ITEM_BYTES

    def count_in(self, page: int) -> int:
        """How many candidates a page has had."""
        return len(self._pages.get(page, ()))

    def between(self, low: int, high: int, sign: int) -> Iterator[tuple[int, int, int, bytes]]:
        """The number, block, position and references of each candidate in a range of one page."""
        for place in sorted(self._pages.get(low >> PAGE_BITS, ()), reverse=sign < 0):
            number, block, at = _PLACE.unpack_from(place)
            if low <= number <= high:
                yield number, block, at, place[_PLACE.size :]

    def row(self, number: int, block: int, at: int) -> bytes | None:
        """The row of a candidate, if it is cached. Also marks it for `release_behind`."""
        self._used[number] = block, at
        return self._rows[block].get(at) if block in self._rows else None

    def release_behind(self, cursor: int, sign: int) -> None:
        """Drop the cached rows that the last step has used, if the search has passed them."""
        for number, (block, at) in self._used.items():
            if sign * number <= sign * cursor:
                self.forget(block, [at])
        self._used = {}

    def forget(self, block: int, positions: Iterable[int] | None) -> None:
        """See `search_cache.Entry`."""
        if rows := self._rows.get(block):
            for at in list(rows) if positions is None else positions:
                if at in rows:
                    self.size -= _ITEM_BYTES + len(rows.pop(at))
            if not rows:
                del self._rows[block]
