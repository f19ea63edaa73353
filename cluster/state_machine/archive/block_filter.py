"""Rules out the archive's blocks that cannot match a filter, without reading the blocks.

It uses their summaries (`records.py`) and the index of terms. Only queries may read the index.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from itertools import islice
from typing import Final

from quorate.cluster.state_machine.archive import terms
from quorate.cluster.state_machine.archive.index import blocks_in, hash_of
from quorate.cluster.state_machine.archive.records import Archive, Block, PageBlocks, TaskClass
from quorate.cluster.state_machine.queries import Sees
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.state import State

COMMON_BLOCKS: Final = 2_000  # A term that occurs in more blocks is not worth looking up.
_TERMS_MAX: Final = 4  # Further terms of a filter are not looked up in the index.
_SORTED_PAGES_MAX: Final = 5_000  # With more, it is quicker to go through all pages.


def classes_of(state: State, task_filter: TaskFilter) -> list[TaskClass]:
    """The classes of the archived tasks that may match. This reads no block."""
    if task_filter.signal is not None or task_filter.needs_limit or task_filter.has_pause:
        return []
    status, queue, type_ = task_filter.status, task_filter.queue, task_filter.type
    return [
        task_class
        for task_class in state.of(Archive).classes
        if (status is None or status is task_class.status)
        and (queue is None or queue == task_class.queue)
        and (type_ is None or type_ == task_class.type)
        and not (task_class.is_child and task_filter.skips_children)
    ]


class BlockFilter:
    """Applies one query's filter to blocks. The times in the filter must be wall times."""

    def __init__(self, state: State, task_filter: TaskFilter, sees: Sees | None) -> None:
        self.task_filter = task_filter
        self.terms = terms.of_filter(task_filter)
        self.classes = dict.fromkeys(classes_of(state, task_filter))
        self.queues: dict[str, None] | None = None  # Those that the reader may see; None for all.
        if sees is not None:
            queues = {task_class.queue: None for task_class in self.classes}
            self.queues = dict.fromkeys(filter(sees, queues))
            self.classes = {cls: None for cls in self.classes if cls.queue in self.queues}
        self._state = state
        self._created = task_filter.created_from_ms, task_filter.created_before_ms
        self._finished = task_filter.finished_from_ms, task_filter.finished_before_ms

    def may_have(self, block: Block) -> bool:
        """False if no task of *block* matches, now or later."""
        return (
            (self._indexed is None or block.number in self._indexed)
            and _overlaps(block.created, self._created)
            and _overlaps(block.finished, self._finished)
            and not block.classes.keys().isdisjoint(self.classes.keys())
        )

    def covers(self, block: Block) -> bool:
        """Whether all tasks of *block* are in the filter's periods."""
        is_created_within = _is_within(block.created, self._created)
        return is_created_within and _is_within(block.finished, self._finished)

    def pages(self, first: int, sign: int) -> Iterable[PageBlocks]:
        """The pages from *first* on, upwards (1) or downwards (-1), that may have a match."""
        archive, indexed = self._state.of(Archive), self._indexed
        spans = [archive.blocks[number].pages for number in indexed or ()]
        if indexed is None or sum(map(len, spans)) > _SORTED_PAGES_MAX:
            return archive.pages.after(first - 1) if sign > 0 else archive.pages.before(first + 1)
        numbers = [sign * page for pages in spans for page in pages]
        remaining = sorted(dict.fromkeys([number for number in numbers if number >= sign * first]))
        return (archive.by_page[sign * number] for number in remaining)

    @cached_property
    def _indexed(self) -> dict[int, None] | None:
        """The numbers of the blocks that may have the filter's terms; None if that is unknown."""
        indexed: dict[int, None] | None = None
        for term in islice(self.terms, _TERMS_MAX):
            numbers = self._blocks_with(term)
            if numbers is not None:
                before = self._state.of(Archive).blocks if indexed is None else indexed
                indexed = {number: None for number in numbers if number in before}
        return indexed

    def _blocks_with(self, term: str) -> list[int] | None:
        """The blocks that may have *term*; None if they are too many, or a page is unreadable."""
        hashed, numbers, is_complete = hash_of(term), [], True
        for section in self._state.of(Archive).sections.values():
            in_memory, pages = section.terms.find(term, hashed)
            numbers += in_memory
            for page in pages:
                if len(numbers) <= COMMON_BLOCKS:
                    content = self._state.read_archive(page.body)
                    numbers += blocks_in(content, hashed)
                    # A page that is only not loaded yet does no harm: the query is asked again.
                    is_complete &= bool(content) or self._state.lacks_bodies()
        return numbers if is_complete and len(numbers) <= COMMON_BLOCKS else None


def _is_within(span: tuple[int, int], period: tuple[int | None, int | None]) -> bool:
    """Whether all of *span* is in *period*, which excludes its end. None is no limit."""
    start, end = period
    return (start is None or span[0] >= start) and (end is None or span[1] < end)


def _overlaps(span: tuple[int, int], period: tuple[int | None, int | None]) -> bool:
    start, end = period
    return (start is None or span[1] >= start) and (end is None or span[0] < end)
