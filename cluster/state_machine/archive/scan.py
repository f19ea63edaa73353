"""Goes through the archived rows that may match a filter, in the order of their submission.

A search runs as a series of queries, each with a limited budget of work. A *page* is a range of
task numbers (`task_index.py`), and its rows can be returned only after all its blocks are read. If
that exceeds the budget, the cursor stays where it is, and the next query continues with the
candidates that were cached so far (`candidates.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from quorate.base.values.payloads import REFERENCE, Stored
from quorate.cluster.state_machine import search_cache
from quorate.cluster.state_machine.archive import blocks
from quorate.cluster.state_machine.archive.block_filter import BlockFilter
from quorate.cluster.state_machine.archive.candidates import Candidates
from quorate.cluster.state_machine.archive.prefilter import Prefilter
from quorate.cluster.state_machine.archive.records import Archive, Block
from quorate.cluster.state_machine.queries import EXAMINED_MAX
from quorate.cluster.state_machine.records import text_search
from quorate.cluster.state_machine.records.task_index import PAGE_BITS
from quorate.cluster.state_machine.state import State

# What costs one unit of `SearchStep.examined`.
_BLOCK_BYTES_PER_UNIT: Final = 1_500
_ITEMS_PER_UNIT: Final = 16  # Blocks of a page, or classes of a block.
_READ_WORK: Final = 10  # The fixed cost of reading a block.
_BODY_WORK: Final = 4  # The fixed cost of reading a body.
_BODY_BYTES_AT_ONCE: Final = 100_000
_UNPACKING_FACTOR: Final = 3  # How much more a content costs if it must be decoded.
_PAGES_AT_ONCE: Final = 64  # A step reads the blocks of this many pages at once, if it has time.

_Undecided = tuple[Stored, tuple[int, Block, int]]  # A body, and where its task is.


class Step(NamedTuple):
    """Like `SearchStep`, with a row's block, position and content instead of a task."""

    cursor: int
    work: int
    row: tuple[int, int, bytes] | None = None


class Scan:
    """One query's scan, upwards (*sign* 1) or downwards (-1)."""

    def __init__(
        self, state: State, block_filter: BlockFilter, accepts: Callable[[Block], bool], sign: int
    ) -> None:
        """*accepts* rules out further blocks, but only for this query."""
        self._state = state
        self._filter = block_filter
        self._accepts = accepts
        self._sign = sign
        task_filter, queues = block_filter.task_filter, block_filter.queues
        self._prefilter = Prefilter(task_filter, queues)
        self._factor = _UNPACKING_FACTOR if self._prefilter.unpacks else 1
        self._key = search_cache.key_of("candidates", task_filter, sorted(queues or ()))
        self._cache_bytes_max = search_cache.bytes_max(state.memory_bytes_max)
        cached = state.search_cache.get(self._key)
        self._candidates = cached if isinstance(cached, Candidates) else Candidates()
        self._is_accepted: dict[int, bool] = {}  # The results of *accepts*, by block number.
        self._read: dict[int, blocks.Columns] = {}  # The blocks that this query has read.

    def after(self, cursor: int) -> Iterator[Step]:
        """The steps beyond *cursor*. They end early if the query has to be asked again."""
        sign = self._sign
        first = (cursor + sign) >> PAGE_BITS
        if self._candidates.size > self._cache_bytes_max and self._candidates.page != first:
            self._candidates = Candidates()
        self._candidates.release_behind(cursor, sign)
        for number, listed in self._filter.pages(first, sign):
            low, high = number << PAGE_BITS, ((number + 1) << PAGE_BITS) - 1
            low, high = (max(low, cursor + 1), high) if sign > 0 else (low, min(high, cursor - 1))
            # The cursors just before this page's first task, and at its last one.
            start, end = (low - 1, high) if sign > 0 else (high + 1, low)
            yield Step(start, 0)  # The caller may stop here.
            while any(self._unread(listed)):
                yield Step(start, self._read_blocks(number))
                if self._state.lacks_bodies():
                    return
            yield from self._steps(low, high)
            yield Step(end, 1 + len(listed) // _ITEMS_PER_UNIT + self._candidates.count_in(number))

    def _unread(self, listed: list[Block]) -> Iterator[Block]:
        done = self._candidates.blocks
        for block in [block for block in listed if block.number not in done]:
            if block.number not in self._read and self._is_wanted(block):
                yield block

    def _is_wanted(self, block: Block) -> bool:
        if block.number not in self._is_accepted:
            self._is_accepted[block.number] = self._accepts(block)
        return self._is_accepted[block.number]

    def _read_blocks(self, page: int) -> int:
        """Add the candidates of as many blocks as one step may read, and return the work."""
        state, candidates = self._state, self._candidates
        batch, work = self._next_blocks(page)
        # Ask for all bodies first, so that the missing ones are loaded together.
        for block in filter(batch.get, batch):
            state.read_archive(block.body)
        if state.lacks_bodies():  # The index may be missing too, so nothing is ruled out yet.
            return EXAMINED_MAX
        for block, may_have in batch.items():
            if not may_have:
                candidates.rule_out(block.number)
            elif (columns := self._columns(block)).rows:
                chosen = self._prefilter.choose(block, columns.rows)
                candidates.add(block.number, columns, chosen, self._cache_bytes_max // 2)
            else:
                candidates.unreadable[block.number] = None
        candidates.page = page
        state.search_cache.put(self._key, candidates, self._cache_bytes_max)
        return work

    def _next_blocks(self, page: int) -> tuple[dict[Block, bool], int]:
        """The blocks, each with whether it must be read, and the work for all."""
        batch, work = dict[Block, bool](), 0
        for _, listed in islice(self._filter.pages(page, self._sign), _PAGES_AT_ONCE):
            for block in self._unread(listed):
                if work >= EXAMINED_MAX:
                    return batch, work
                if block not in batch:
                    batch[block] = self._filter.may_have(block)
                    work += self._work_for(block, is_read=batch[block])
        return batch, work

    def _work_for(self, block: Block, *, is_read: bool) -> int:
        if block.number in self._candidates.unreadable:
            return 0  # Otherwise enough lost blocks would take all the time of each step.
        if not is_read:
            return 1 + len(block.classes) // _ITEMS_PER_UNIT
        return _read_work(block) + self._factor * block.count

    def _steps(self, low: int, high: int) -> Iterator[Step]:
        """The candidates with numbers in this range. Their bodies are searched in batches."""
        live = self._state.of(Archive).blocks
        waiting, size = list[_Undecided](), 0
        for number, block_number, at, references in self._candidates.between(low, high, self._sign):
            block = live.get(block_number)
            if block is None or not block.has(at) or not self._is_wanted(block):
                continue
            if waiting and (not references or size >= _BODY_BYTES_AT_ONCE):
                yield from self._search_bodies(waiting)
                waiting, size = [], 0
            if not references:
                yield self._with_row(number, block, at)
                continue
            for values in REFERENCE.iter_unpack(references):
                stored = Stored(*values)
                waiting.append((stored, (number, block, at)))
                size += stored.size
        if waiting:
            yield from self._search_bodies(waiting)

    def _search_bodies(self, waiting: list[_Undecided]) -> Iterator[Step]:
        contents = [self._state.read(stored) for stored, _ in waiting]
        found = [] if self._state.lacks_bodies() else sorted(self._prefilter.search(contents))
        for candidate in dict.fromkeys([waiting[at][1] for at in found]):
            yield self._with_row(*candidate)
        size = self._factor * sum([stored.size for stored, _ in waiting])
        _, (last_number, _, _) = waiting[-1]
        yield Step(last_number, _BODY_WORK * len(waiting) + size // text_search.BYTES_PER_CHECK)

    def _with_row(self, number: int, block: Block, at: int) -> Step:
        row, work = self._candidates.row(number, block.number, at), 0
        if row is None:
            work = 0 if block.number in self._read else _read_work(block)
            row = b"".join(self._columns(block).rows[at : at + 1])  # Empty if the body is missing.
        return Step(number, work, (block.number, at, row))

    def _columns(self, block: Block) -> blocks.Columns:
        if block.number not in self._read:
            self._read[block.number] = blocks.read(self._state, block)
        return self._read[block.number]


def _read_work(block: Block) -> int:
    return _READ_WORK + block.body.size // _BLOCK_BYTES_PER_UNIT
