"""Goes through the archived rows that may match a filter, in the order of their submission.

A search runs as a series of queries, each with a limited budget of work, so the caller may stop
after any step. The rule is therefore: **a step's cursor never passes a row that may match and has
not been yielded.** A *page* is a range of task numbers (`task_index.py`), and any of its blocks may
have its first row. So the cursor stays before a page until `block_reader.py` has read them all.

If the state lacks a body, the query's steps do not count: it is asked again with that body.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from quorate.base.values.payloads import REFERENCE, Stored
from quorate.cluster.state_machine.archive.block_filter import BlockFilter
from quorate.cluster.state_machine.archive.block_reader import ITEMS_PER_UNIT, BlockReader
from quorate.cluster.state_machine.archive.records import Archive, Block
from quorate.cluster.state_machine.records import text_search
from quorate.cluster.state_machine.records.task_index import PAGE_BITS
from quorate.cluster.state_machine.state import State

_BODY_WORK: Final = 4  # The fixed cost of reading a body, in units of `SearchStep.examined`.
_BODY_BYTES_AT_ONCE: Final = 100_000

_Place = tuple[int, Block, int]  # A task's number, its block, and its position there.
_Undecided = tuple[Stored, _Place]  # A body that decides whether its task may match.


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
        self._sign = sign
        self._reader = BlockReader(state, block_filter, accepts, sign)

    def after(self, cursor: int) -> Iterator[Step]:
        """The steps beyond *cursor*. They end early if the query has to be asked again."""
        reader, sign = self._reader, self._sign
        first = (cursor + sign) >> PAGE_BITS
        reader.start(cursor, first)
        for page, listed in self._filter.pages(first, sign):
            low, high = _numbers_beyond(cursor, page, sign)
            # The cursors just before this page's first task, and at its last one.
            start, end = (low - 1, high) if sign > 0 else (high + 1, low)
            yield Step(start, 0)  # The caller may stop before the reads.
            while any(reader.unread(listed)):
                yield Step(start, reader.read_from(page))
                if self._state.lacks_bodies():
                    return
            yield from self._steps(low, high)
            yield Step(end, 1 + len(listed) // ITEMS_PER_UNIT + reader.candidates.count_in(page))

    def _steps(self, low: int, high: int) -> Iterator[Step]:
        """The candidates with numbers in this range. Their bodies are searched in batches.

        A batch has all bodies of each of its tasks, and is searched before a later row is yielded.
        """
        waiting, size = list[_Undecided](), 0
        for place, bodies in self._candidates(low, high):
            if waiting and (not bodies or size >= _BODY_BYTES_AT_ONCE):
                yield from self._search_bodies(waiting)
                waiting, size = [], 0
            if not bodies:
                yield self._with_row(*place)
            for stored in bodies:
                waiting.append((stored, place))
                size += stored.size
        if waiting:
            yield from self._search_bodies(waiting)

    def _candidates(self, low: int, high: int) -> Iterator[tuple[_Place, list[Stored]]]:
        """The cached candidates that are still archived, each with the bodies to be searched."""
        reader, live = self._reader, self._state.of(Archive).blocks
        for number, in_block, at, references in reader.candidates.between(low, high, self._sign):
            block = live.get(in_block)
            if block is not None and block.has(at) and reader.is_wanted(block):
                bodies = [Stored(*values) for values in REFERENCE.iter_unpack(references)]
                yield (number, block, at), bodies

    def _search_bodies(self, waiting: list[_Undecided]) -> Iterator[Step]:
        """A step for each task with a matching body, and then one that passes the whole batch."""
        contents = [self._state.read(stored) for stored, _ in waiting]
        found = () if self._state.lacks_bodies() else self._reader.prefilter.search(contents)
        for place in dict.fromkeys([waiting[at][1] for at in sorted(found)]):
            yield self._with_row(*place)
        size = self._reader.factor * sum([stored.size for stored, _ in waiting])
        _, (last_number, _, _) = waiting[-1]
        yield Step(last_number, _BODY_WORK * len(waiting) + size // text_search.BYTES_PER_CHECK)

    def _with_row(self, number: int, block: Block, at: int) -> Step:
        row, work = self._reader.row(number, block, at)
        return Step(number, work, (block.number, at, row))


def _numbers_beyond(cursor: int, page: int, sign: int) -> tuple[int, int]:
    """The lowest and the highest task number of *page* that lie beyond *cursor*."""
    low, high = page << PAGE_BITS, ((page + 1) << PAGE_BITS) - 1
    return (max(low, cursor + 1), high) if sign > 0 else (low, min(high, cursor - 1))
