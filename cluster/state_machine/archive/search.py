"""Searches the tasks in memory and those in the archive as one list. Only queries may do so.

Summaries and the index rule out most blocks (`block_filter.py`). In the others, only the rows that
contain the wanted values are unpacked (`prefilter.py`). A block costs work even while its body is
missing, so a query that is asked again with the loaded blocks gets no further.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Iterator
from itertools import islice
from typing import Final

from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine.archive import blocks, damage, rows
from quorate.cluster.state_machine.archive.block_filter import BlockFilter
from quorate.cluster.state_machine.archive.prefilter import Prefilter
from quorate.cluster.state_machine.archive.records import NEVER, Archive, Block, Found, TaskClass
from quorate.cluster.state_machine.archive.scan import Scan
from quorate.cluster.state_machine.queries import Sees
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep, visible, with_error
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State

# The costs of checking a summary, reading a block and unpacking a row: see `SearchStep.examined`.
SUMMARY_WORK: Final = 1
BLOCK_WORK: Final = 250
ROW_WORK: Final = 10
_DEAD_PER_STEP: Final = 250


class Search:
    """One query's search. The caller applies the filters for content, as for `Listing.search`."""

    def __init__(
        self,
        state: State,
        task_filter: TaskFilter,
        *,
        sees: Sees | None = None,
        among: Callable[[TaskClass], bool] | None = None,
        lost: Collection[Stored] = (),
    ) -> None:
        """*task_filter* has wall times. *among* rules out further archived tasks.

        *sees* rejects the queues that are hidden from the reader. *lost* are the bodies that no
        member has.
        """
        self._lost = lost
        # None unless the filter asks for damaged tasks.
        self._lost_ranges = damage.ranges_of(lost) if task_filter.is_damaged else None
        task_filter = task_filter._replace(is_damaged=False)
        self._state = state
        self._tables = state.tables
        self._filter = task_filter
        self._sees = sees
        self._block_filter = BlockFilter(state, task_filter, sees)
        self._classes = self._block_filter.classes
        if among is not None:
            self._classes = dict.fromkeys(filter(among, self._classes))
        self.counted_until = 0  # Skip the blocks up to this number that `count_covered` counts.
        self.rows: dict[int, Found] = {}  # Of the archived tasks that were found, by number.

    def newest_first(self, number: int) -> Iterator[SearchStep]:
        """The tasks with numbers below *number*."""
        recent = self._tables.listing.search(number, self._filter, self._sees)
        return self._merged(recent, self._by_number(number, -1), -1)

    def oldest_first(self, number: int) -> Iterator[SearchStep]:
        """The tasks with numbers above *number*."""
        recent = self._tables.listing.search_oldest_first(number, self._filter, self._sees)
        return self._merged(recent, self._by_number(number, 1), 1)

    @property
    def may_read_archive(self) -> bool:
        """Whether the archive has any task of the filter's status, queue and type."""
        return bool(self._classes)

    def archived_after(self, number: int) -> Iterator[SearchStep]:
        """Like `oldest_first`, without the tasks in memory."""
        return self._by_number(number, 1) if self._classes else iter(())

    def children(self, number: int) -> Iterator[SearchStep]:
        """Like `oldest_first`, but quicker, for a filter that has only `parent`."""
        assert self._sees is None
        tasks = self._tables.listing.children_after(self._filter.parent or "", number)
        recent = (SearchStep(task.number, 1, task) for task in tasks)
        return self._merged(recent, self._by_number(number, 1), 1)

    def dead(self, sort_key: int, direction: int) -> Iterator[SearchStep]:
        """The dead letters after (1) or before (-1) a sort key, without the filters for errors."""
        dead = self._tables.dead
        recent = self._selected(dead.after(sort_key) if direction > 0 else dead.before(sort_key))
        return self._merged(recent, self._by_sort_key(sort_key, direction), direction)

    def count_covered(self) -> int:
        """The number of matches in the blocks that can be counted from their summaries alone."""
        covered = filter(self._block_filter.covers, self._state.of(Archive).blocks.values())
        if self._lost_ranges is not None:
            return sum([block.count for block in self.lost_blocks()])
        if not self._classes or not self._summaries_suffice():
            return 0
        counts = (pair for block in covered for pair in block.classes.items())
        return sum([count for task_class, count in counts if task_class in self._classes])

    def lost_blocks(self) -> list[Block]:
        """The blocks that no member has, and whose summaries show that all their tasks match."""
        if not (self._lost and self._classes and self._summaries_suffice()):
            return []
        return [
            block
            for block in self._state.of(Archive).blocks.values()
            if block.body in self._lost and block.classes and self._block_filter.covers(block)
            if all(task_class in self._classes for task_class in block.classes)
        ]

    def _merged(
        self, recent: Iterator[SearchStep], archived: Iterator[SearchStep], sign: int
    ) -> Iterator[SearchStep]:
        steps = recent
        if self._classes:
            # A cursor must not pass a task of the other list that has the same position.
            merged = heapq.merge(recent, archived, key=lambda s: (sign * s.cursor, s.task is None))
            steps = iter(merged)
        return steps if self._lost_ranges is None else map(self._if_damaged, steps)

    def _if_damaged(self, step: SearchStep) -> SearchStep:
        if step.task is None:
            return step
        task = step.task if damage.is_damaged(step.task, self._lost) else None
        return step._replace(task=task, examined=step.examined + ROW_WORK)

    def _by_number(self, bound: int, sign: int) -> Iterator[SearchStep]:
        if self._lost_ranges is not None or not self._summaries_suffice():
            self.counted_until = 0  # `count_covered` counts no readable block, so skip none.
        scan = Scan(self._state, self._block_filter, self._accepts, sign)
        for cursor, work, row in scan.after(bound):
            if row is None:
                yield SearchStep(cursor, work, None)
                continue
            step = next(with_error(self._tasks([row]), self._filter), SearchStep(cursor, 0, None))
            yield SearchStep(cursor, step.examined + work + ROW_WORK, step.task, step.surcharge)

    def _by_sort_key(self, bound: int, sign: int) -> Iterator[SearchStep]:
        """The archived dead letters beyond *bound*. The spans of their blocks do not overlap."""
        prefilter = Prefilter(self._filter, self._block_filter.queues)
        dead = self._state.of(Archive).dead
        listed = dead.before((bound, 0))
        if sign > 0:
            # Begin with the block that *bound* falls into, if any. `NEVER << 2` exceeds all keys.
            around = next(dead.before((bound, NEVER << 2)), None)
            is_inside = around is not None and around.sort_keys[1] > bound
            start = around.sort_keys[0] if around and is_inside else bound + 1
            listed = dead.after((start, 0))
        for block in listed:
            near, far = block.sort_keys[::sign]  # Its ends, in the direction of the search.
            tasks, work = list[Task](), SUMMARY_WORK
            if self._block_filter.may_have(block) and self._accepts(block):
                before_block = sign * max(sign * bound, sign * near - 1)
                yield SearchStep(before_block, 0, None)  # The caller may stop before the read.
                packed = blocks.read(self._state, block).rows
                chosen = sorted(prefilter.choose(block, packed))
                tasks = self._tasks([(block.number, at, packed[at]) for at in chosen])
                work = BLOCK_WORK + ROW_WORK * len(chosen)
            for task in tasks[::sign]:
                if sign * task.sort_key > sign * bound:
                    yield SearchStep(task.sort_key, 0, task)
            yield SearchStep(far, work, None)

    def _selected(self, dead: Iterator[Task]) -> Iterator[SearchStep]:
        while tasks := list(islice(dead, _DEAD_PER_STEP)):
            matching = dict.fromkeys(self._filter.select(visible(tasks, self._sees)))
            surcharge = self._filter.surcharge
            for task in tasks:
                yield SearchStep(task.sort_key, 1, task if task in matching else None, surcharge)

    def _accepts(self, block: Block) -> bool:
        has_all_classes = len(self._classes) == len(self._block_filter.classes)
        return (
            (self._lost_ranges is None or damage.may_refer_to(block, self._lost_ranges))
            and not (block.number <= self.counted_until and self._block_filter.covers(block))
            and (has_all_classes or not block.classes.keys().isdisjoint(self._classes.keys()))
        )

    def _summaries_suffice(self) -> bool:
        """Whether the filter asks only for classes and times."""
        has_terms = bool(self._block_filter.terms)
        return not (has_terms or self._filter.reads_content or self._filter.error is not None)

    def _tasks(self, found: list[tuple[int, int, bytes]]) -> list[Task]:
        """The tasks of these rows that match the simple filters. Also notes them in `rows`."""
        by_task = {rows.unpack(row): (block, at, row) for block, at, row in found if row}
        selected = self._filter.select([*by_task])
        tasks = [task for task in selected if rows.class_of(task) in self._classes]
        newest_block = self._state.of(Archive).newest_block
        for task in tasks:
            self.rows[task.number] = Found(task.id, newest_block, (by_task[task],))
        return tasks
