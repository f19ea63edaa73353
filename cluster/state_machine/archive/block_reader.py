"""Reads the blocks that one query of a search needs, and caches their candidates.

A block is read once for the whole search, unless the cache drops it. An unreadable block is tried
once in each query. This module does not order the candidates: `scan.py` does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from quorate.cluster.state_machine import search_cache
from quorate.cluster.state_machine.archive import blocks
from quorate.cluster.state_machine.archive.block_filter import BlockFilter
from quorate.cluster.state_machine.archive.candidates import Candidates
from quorate.cluster.state_machine.archive.prefilter import Prefilter
from quorate.cluster.state_machine.archive.records import Block
from quorate.cluster.state_machine.queries import EXAMINED_MAX
from quorate.cluster.state_machine.state import State

# Work is counted in units of `SearchStep.examined`.
ITEMS_PER_UNIT: Final = 16  # Blocks of a page, or classes of a block.
_BLOCK_BYTES_PER_UNIT: Final = 1_500
_READ_WORK: Final = 10  # The fixed cost of reading a block.
_UNPACKING_FACTOR: Final = 3  # How much more a content costs if it must be decoded.
_PAGES_AT_ONCE: Final = 64  # A step reads the blocks of this many pages at once, if it has time.


class BlockReader:
    """Fills `candidates` for one query, upwards (*sign* 1) or downwards (-1)."""

    def __init__(
        self, state: State, block_filter: BlockFilter, accepts: Callable[[Block], bool], sign: int
    ) -> None:
        self._state = state
        self._filter = block_filter
        self._accepts = accepts
        self._sign = sign
        task_filter, queues = block_filter.task_filter, block_filter.queues
        self.prefilter = Prefilter(task_filter, queues)
        self.factor = _UNPACKING_FACTOR if self.prefilter.unpacks else 1
        self._key = search_cache.key_of("candidates", task_filter, sorted(queues or ()))
        self._cache_bytes_max = search_cache.bytes_max(state.memory_bytes_max)
        cached = state.search_cache.get(self._key)
        self.candidates = cached if isinstance(cached, Candidates) else Candidates()
        self._is_accepted: dict[int, bool] = {}  # The results of *accepts*, by block number.
        self._read: dict[int, blocks.Columns] = {}  # The blocks that this query has read.

    def start(self, cursor: int, page: int) -> None:
        """Free what the search has passed. *page* is the first one beyond *cursor*."""
        # The page in progress may exceed the limit, or a search could never get past it.
        if self.candidates.size > self._cache_bytes_max and self.candidates.page != page:
            self.candidates = Candidates()
        self.candidates.release_behind(cursor, self._sign)

    def is_wanted(self, block: Block) -> bool:
        """Whether this query accepts *block*. Another query of the same search may not."""
        if block.number not in self._is_accepted:
            self._is_accepted[block.number] = self._accepts(block)
        return self._is_accepted[block.number]

    def unread(self, listed: list[Block]) -> Iterator[Block]:
        """The wanted blocks among *listed* whose candidates are not known yet."""
        done = self.candidates.blocks
        for block in [block for block in listed if block.number not in done]:
            if block.number not in self._read and self.is_wanted(block):
                yield block

    def read_from(self, page: int) -> int:
        """Add the candidates of as many unread blocks as one step may read, and return the work.

        Afterwards fewer blocks of *page* are unread, or else the state lacks bodies.
        """
        state, candidates = self._state, self.candidates
        batch, work = self._next_blocks(page)
        # Ask for all bodies first, so that the missing ones are loaded together.
        for block, may_have in batch.items():
            if may_have:
                state.read_archive(block.body)
        if state.lacks_bodies():  # The index may be missing too, so nothing is ruled out yet.
            return EXAMINED_MAX
        for block, may_have in batch.items():
            if not may_have:
                candidates.rule_out(block.number)
            elif (columns := self._columns(block)).rows:
                chosen = self.prefilter.choose(block, columns.rows)
                candidates.add(block.number, columns, chosen, self._cache_bytes_max // 2)
            else:
                candidates.unreadable[block.number] = None
        candidates.page = page
        state.search_cache.put(self._key, candidates, self._cache_bytes_max)
        return work

    def row(self, number: int, block: Block, at: int) -> tuple[bytes, int]:
        """The row of a candidate, and the work to get it. It is empty if the body is missing."""
        if (cached := self.candidates.row(number, block.number, at)) is not None:
            return cached, 0
        work = 0 if block.number in self._read else _read_work(block)
        return b"".join(self._columns(block).rows[at : at + 1]), work

    def _next_blocks(self, page: int) -> tuple[dict[Block, bool], int]:
        """The blocks, each with whether it must be read, and the work for all."""
        batch, work = dict[Block, bool](), 0
        for _, listed in islice(self._filter.pages(page, self._sign), _PAGES_AT_ONCE):
            for block in self.unread(listed):
                if work >= EXAMINED_MAX:
                    return batch, work
                if block not in batch:
                    batch[block] = self._filter.may_have(block)
                    work += self._work_for(block, is_read=batch[block])
        return batch, work

    def _work_for(self, block: Block, *, is_read: bool) -> int:
        if block.number in self.candidates.unreadable:
            return 0  # Otherwise enough lost blocks would take all the time of each step.
        if not is_read:
            return 1 + len(block.classes) // ITEMS_PER_UNIT
        return _read_work(block) + self.factor * block.count

    def _columns(self, block: Block) -> blocks.Columns:
        if block.number not in self._read:
            self._read[block.number] = blocks.read(self._state, block)
        return self._read[block.number]


def _read_work(block: Block) -> int:
    return _READ_WORK + block.body.size // _BLOCK_BYTES_PER_UNIT
