"""The query that sorts failed tasks by their causes (`records/error_groups.py`), step by step.

Many people ask this at once during an incident. So a node remembers the cause of each failed task
in memory, and the result for each block of the archive. Both are dropped with any of their tasks.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import ClassVar, Final, NamedTuple

from quorate.cluster.state_machine import event_history, search_cache
from quorate.cluster.state_machine.archive import blocks, rows
from quorate.cluster.state_machine.archive.block_filter import BlockFilter
from quorate.cluster.state_machine.archive.prefilter import Prefilter
from quorate.cluster.state_machine.archive.records import DEAD, Archive, Block
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.former_rules.former_error_filter import FormerErrorFilter
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.error_groups import CAUSE_FACTOR, Cause, cause_of
from quorate.cluster.state_machine.records.error_patterns import (
    PATTERN_WORK,
    first_line,
    surcharge_of_pattern,
)
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, tenant_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, Scope, UsesQueue
from quorate.cluster.state_machine.state import State

CAUSES_MAX: Final = 200_000  # For how many tasks in memory the cause is remembered.
_TASKS_AT_ONCE: Final = 32
_CLASSES_PER_UNIT: Final = 16  # Checking this many classes of a block is one unit of work.
# Estimates of the memory that `CachedShares` takes.
_SHARE_BYTES: Final = 700  # Without its texts and its tasks.
_TASK_BYTES: Final = 24
_ITEM_BYTES: Final = 100


class Share(NamedTuple):
    """Some failed tasks of one queue that have the same cause. Times are wall time."""

    queue: str
    cause: Cause
    last: tuple[int, str, str]  # Of the task that failed last: the time, its id, its error's line.
    times: Sequence[int]  # When each task failed. The next two also have a value for each task.
    types: Sequence[str]
    tenants: Sequence[str | None]


class Cursor(NamedTuple):
    """The tasks and blocks to examine.

    They are listed at the start, so that a task that is archived meanwhile counts only once.
    """

    tasks: Sequence[Task]
    blocks: Sequence[int]
    done: int = 0  # How many of the tasks, and then of the blocks.


class Shares(NamedTuple):
    """What one step has found, and where the next goes on."""

    shares: list[Share]
    next: Cursor | int | None
    calendar_offset_ms: int


@dataclass(frozen=True, slots=True)
class ListCauses(Query[Shares]):
    """The matching dead letters, by queue and cause. With `has_pause`, the paused tasks."""

    skips_lost_bodies: ClassVar[bool] = True
    filter: TaskFilter = ANY_TASK
    # The `next` of the previous result. It is a task number if the filter reads content.
    cursor: Cursor | int | None = None
    # Instead of dead letters: the failed children that are kept without an end.
    of_children: bool = False
    sees: Sees | None = None


def _scope(query: ListCauses) -> Scope:
    return () if query.filter.queue is None else (UsesQueue(query.filter.queue),)


@answers(ListCauses, scope=_scope, hides=Hides.RECORDS)
def list_causes(state: State, query: ListCauses) -> Shares:
    """Take one step. A filter for content needs an ordinary search, whose result is not kept."""
    step, cursor = _Step(state, query), query.cursor
    if cursor is None:
        cursor = _start(state, query)
    next_cursor = step.search(cursor) if isinstance(cursor, int) else step.advance(cursor)
    shares = step.shares
    if query.sees is not None:
        visible = dict.fromkeys(filter(query.sees, {share.queue: None for share in shares}))
        shares = [share for share in shares if share.queue in visible]
    return Shares(shares, next_cursor, state.calendar_offset_ms)


def pause_errors(state: State, task: Task) -> list[tuple[str, int]]:
    """The errors of the pauses of *task* itself, each with the wall time at which it paused."""
    found = []
    for pause, error in zip(pauses.pauses_of(task), pauses.errors_of(task), strict=True):
        if (since_ms := pause.since_ms) is None:
            cluster_ms = event_history.newest_ms((task.run or TaskRun()).timeline)
            since_ms = cluster_ms + state.now.wall_ms - state.now.cluster_ms
        found.append((error, since_ms))
    return found


def _start(state: State, query: ListCauses) -> Cursor | int:
    if query.filter.has_pause:
        return Cursor(sorted(state.tables.listing.paused, key=attrgetter("number")), ())
    if query.filter.reads_content:
        return state.newest_number + 1
    archive = state.of(Archive)
    if not query.of_children:
        return Cursor(list(state.tables.dead), [block.number for block in archive.dead])
    has_any = any(cls.is_child and cls.status is FAILED for cls in archive.classes)
    others = [block.number for block in archive.blocks.values() if block.section > DEAD]
    return Cursor(list(state.tables.listing.failed_children.values()), others if has_any else ())


class CachedShares:
    """An entry of the `SearchCache`: the shares of all queues for each block, and their size."""

    def __init__(self) -> None:
        self.size = 0
        self.by_block: dict[int, tuple[list[Share], int]] = {}

    def add(self, block: int, shares: list[Share], size_max: int) -> None:
        """Keep the result for a block, if it fits."""
        names = {name or "": None for share in shares for name in (*share.types, *share.tenants)}
        texts = [*names, *[text for share in shares for text in share.cause if text]]
        texts += [error for _, _, error in [share.last for share in shares]]
        size = _ITEM_BYTES * (2 + len(names)) + 2 * sum(map(len, texts))
        size += sum([_SHARE_BYTES + _TASK_BYTES * len(share.times) for share in shares])
        if self.size + size <= size_max:
            self.by_block[block] = shares, size
            self.size += size

    def forget(self, block: int, _positions: Iterable[int] | None) -> None:
        """See `search_cache.Entry`."""
        _, size = self.by_block.pop(block, ([], 0))
        self.size -= size


class _Step:
    """One query's part of the search. It collects `shares` until its work budget is used up."""

    def __init__(self, state: State, query: ListCauses) -> None:
        self.shares: list[Share] = []
        self._state, self._query = state, query
        self._filter = query.filter.in_wall_time(state.calendar_offset_ms)._replace(status=FAILED)
        self._blocks = BlockFilter(state, self._filter, None)
        self._blocks.classes = {
            cls: None for cls in self._blocks.classes if cls.is_child == query.of_children
        }
        self._work = 0
        self._causes: dict[Cause, Cause] = {}  # Makes equal causes share one object.
        self._by_line: dict[str, Cause] = {}

    def search(self, cursor: int) -> int | None:
        """Search the tasks below the number *cursor*. Return the next cursor, or None."""
        state, criteria, classes = self._state, self._filter, self._blocks.classes
        search = Search(state, criteria, sees=self._query.sees, among=classes.__contains__)
        found: dict[Cause, list[Task]] = {}
        next_cursor = None
        for step in with_content(search.newest_first(cursor), criteria, state.read):
            self._group([step.task] if step.task else [], found)
            self._work += step.examined + step.surcharge
            if self._work >= EXAMINED_MAX:
                next_cursor = step.cursor
                break
        self.shares += _shares(found)
        return next_cursor

    def advance(self, cursor: Cursor) -> Cursor | None:
        """Examine the next listed tasks, and then blocks. Return the next cursor, or None."""
        tasks, numbers, done = cursor
        found: dict[Cause, list[Task]] = {}
        while done < len(tasks) and self._work < EXAMINED_MAX:
            chunk = tasks[done : done + _TASKS_AT_ONCE]
            if self._filter.has_pause:
                self._add_paused(chunk)
            else:
                self._group(chunk, found)
            done += len(chunk)
        self.shares += _shares(found)
        if done >= len(tasks):
            done += self._add_blocks(numbers[done - len(tasks) :])
        return None if done == len(tasks) + len(numbers) else cursor._replace(done=done)

    def _add_paused(self, tasks: Sequence[Task]) -> None:
        """Add a share for each task that matches. It counts once, by the first error that does."""
        criteria, wanted = self._filter._replace(status=None), self._filter.error
        assert not isinstance(wanted, FormerErrorFilter), "only actions have such a filter"
        self._work += len(tasks) * (1 + criteria.surcharge)
        steps = (SearchStep(task.number, 0, task) for task in criteria.select(tasks))
        for _, examined, task, surcharge in with_content(steps, criteria, self._state.read):
            self._work += examined + surcharge
            if task is None or (self._query.of_children and not task.spec.is_child):
                continue
            for error, ms in pause_errors(self._state, task):
                self._work += CAUSE_FACTOR * PATTERN_WORK
                cause, spec = cause_of(error), task.spec
                if wanted is None or wanted.accepts(cause):
                    last, tenants = (ms, task.id, first_line(error)), [tenant_of(task)]
                    self.shares.append(Share(spec.queue, cause, last, [ms], [spec.type], tenants))
                    break

    def _add_blocks(self, numbers: Sequence[int]) -> int:
        """Add the first blocks, up to one that has to be read. Return how many these are."""
        state, size_max = self._state, search_cache.bytes_max(self._state.memory_bytes_max)
        # Only blocks that lie wholly within the times are cached, so the key can leave those out.
        timeless = self._filter._replace(
            created_from_ms=None,
            created_before_ms=None,
            finished_from_ms=None,
            finished_before_ms=None,
        )
        key = search_cache.key_of("shares", timeless, self._query.of_children)
        entry = state.search_cache.get(key)
        cached = entry if isinstance(entry, CachedShares) else CachedShares()
        size_before, count = cached.size, 0
        while count < len(numbers) and self._work < EXAMINED_MAX and not state.lacks_bodies():
            block = state.of(Archive).blocks.get(numbers[count])
            count += 1
            # One entry may fill three quarters of the cache.
            shares = [] if block is None else self._of_block(block, cached, size_max * 3 // 4)
            self.shares += shares
            self._work += 1 + len(shares)
        if cached.size > size_before:
            state.search_cache.put(key, cached, size_max)
        return count

    def _of_block(self, block: Block, cached: CachedShares, size_max: int) -> list[Share]:
        """The shares of one block, from *cached* if possible. A complete result is added there."""
        is_cacheable = self._blocks.covers(block)
        if is_cacheable and block.number in cached.by_block:
            return cached.by_block[block.number][0]
        found: dict[Cause, list[Task]] = {}
        self._work += len(block.classes) // _CLASSES_PER_UNIT
        if self._blocks.may_have(block):
            packed = blocks.read(self._state, block).rows
            chosen = Prefilter(self._filter).choose(block, packed)
            self._group([rows.unpack(packed[at]) for at in chosen], found)
            self._work += EXAMINED_MAX  # Reading a block ends the step.
            is_cacheable &= bool(packed)  # A block has no rows while its body is missing.
        shares = _shares(found)
        if is_cacheable and not self._state.lacks_bodies():
            cached.add(block.number, shares, size_max)
        return shares

    def _group(self, tasks: Sequence[Task], found: dict[Cause, list[Task]]) -> None:
        """Add those *tasks* to *found* that match all filters but those for content."""
        criteria, cached = self._filter, self._state.tables.listing.causes
        wanted = criteria.error
        assert not isinstance(wanted, FormerErrorFilter), "only actions have such a filter"
        self._work += len(tasks) * (1 + criteria.surcharge)
        tasks = criteria.select(tasks)
        tasks = [task for task in tasks if task.spec.is_child == self._query.of_children]
        if self._query.of_children:  # See `kept_children.py`.
            tasks = [task for task in tasks if task.run is not None and task.run.is_kept]
        for task in tasks:
            cause = cached.get(task.number) or self._cause_of(task)
            if wanted is None or wanted.accepts(cause):
                found.setdefault(cause, []).append(task)

    def _cause_of(self, task: Task) -> Cause:
        self._work += CAUSE_FACTOR * (PATTERN_WORK + surcharge_of_pattern(task))
        line, cached = first_line(_error_of(task)), self._state.tables.listing.causes
        cause = self._by_line.get(line) or cause_of(line)
        cause = self._by_line[line] = self._causes.setdefault(cause, cause)
        is_in_memory = self._state.task(task.id) is task
        if is_in_memory and len(cached) < CAUSES_MAX:
            cached[task.number] = cause
        return cause


def _shares(found: dict[Cause, list[Task]]) -> list[Share]:
    """Split the tasks of each cause by queue."""
    shares = []
    names: dict[str | None, str | None] = {}  # These two make equal names share one object.
    type_names: dict[str, str] = {}
    for cause, failed in found.items():
        by_queue: dict[str, list[Task]] = {}
        for task in failed:
            by_queue.setdefault(task.spec.queue, []).append(task)
        for queue, tasks in by_queue.items():
            times = array("q", map(blocks.finished_ms, tasks))
            last = tasks[times.index(max(times))]
            types, tenants = [task.spec.type for task in tasks], list(map(tenant_of, tasks))
            shares.append(
                Share(
                    queue,
                    cause,
                    (blocks.finished_ms(last), last.id, first_line(_error_of(last))),
                    times,
                    tuple(map(type_names.setdefault, types, types)),
                    tuple(map(names.setdefault, tenants, tenants)),
                )
            )
    return shares


def _error_of(task: Task) -> str | None:
    return None if task.run is None else task.run.error
