"""The query that sorts failed tasks by their causes (`records/error_groups.py`), step by step.

Many people ask this at once during an incident. So a node remembers the cause of each failed task
in memory, and the result for each block of the archive. Both are dropped with any of their tasks.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

from quorate.cluster.frozen_texts import StepFailure
from quorate.cluster.state_machine import search_cache
from quorate.cluster.state_machine.archive import blocks, rows
from quorate.cluster.state_machine.archive.block_filter import BlockFilter
from quorate.cluster.state_machine.archive.prefilter import Prefilter
from quorate.cluster.state_machine.archive.records import DEAD, Archive, Block
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.records.error_groups import (
    CAUSE_FACTOR,
    Cause,
    cause_of,
    step_in,
)
from quorate.cluster.state_machine.records.error_patterns import (
    PATTERN_WORK,
    first_line,
    has_pattern,
    shortened,
    surcharge_of_pattern,
)
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.records.tasks import Task, tenant_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, Scope, UsesQueue
from quorate.cluster.state_machine.state import State

CAUSES_MAX: Final = 200_000  # For how many tasks in memory the cause is remembered.
_TASKS_AT_ONCE: Final = 32
_CLASSES_A_LOOK: Final = 16
_SHARE_BYTES: Final = 700  # Without its texts and its tasks.
_TASK_BYTES: Final = 24
_ITEM_BYTES: Final = 100


class Share(NamedTuple):
    """Some failed tasks of one queue that have the same cause. Times are wall time."""

    queue: str
    cause: Cause
    last: tuple[int, str, str]  # Of the task that failed last: the time, its id, and its error.
    times: Sequence[int]  # When each task failed. The next two also have a value for each task.
    types: Sequence[str]
    tenants: Sequence[str | None]
    step: str | None = None  # The workflow step that their errors name.


class Place(NamedTuple):
    """The tasks and blocks to examine.

    They are listed at the start, so that a task that is archived meanwhile counts only once.
    """

    tasks: Sequence[Task]
    blocks: Sequence[int]
    done: int = 0  # How many of the tasks, and then of the blocks.


class Shares(NamedTuple):
    """What one step has found, and where the next goes on."""

    shares: list[Share]
    next: Place | int | None
    calendar_offset_ms: int


@dataclass(frozen=True, slots=True)
class ListCauses(Query[Shares]):
    """The matching dead letters, by queue and cause."""

    skips_lost_bodies: ClassVar[bool] = True
    filter: TaskFilter = ANY_TASK
    cursor: Place | int | None = None  # The `next` of the previous result.
    of_children: bool = False  # As in `ListFailures`.
    sees: Sees | None = None


def _scope(query: ListCauses) -> Scope:
    return () if query.filter.queue is None else (UsesQueue(query.filter.queue),)


@answers(ListCauses, scope=_scope, hides=Hides.RECORDS)
def list_causes(state: State, query: ListCauses) -> Shares:
    """Take one step. A filter for content needs an ordinary search, whose result is not kept."""
    step, cursor = _Step(state, query), query.cursor
    if cursor is None:
        cursor = state.newest_number + 1 if query.filter.reads_content else _start(state, query)
    following = step.search(cursor) if isinstance(cursor, int) else step.go_on(cursor)
    shares = step.shares
    if query.sees is not None:
        seen = dict.fromkeys(filter(query.sees, {each.queue: None for each in shares}))
        shares = [each for each in shares if each.queue in seen]
    return Shares(shares, following, state.calendar_offset_ms)


def _start(state: State, query: ListCauses) -> Place:
    archive = state.of(Archive)
    if not query.of_children:
        return Place(list(state.tables.dead), [block.number for block in archive.dead])
    has_any = any(each.is_child and each.status is FAILED for each in archive.classes)
    others = [each.number for each in archive.blocks.values() if each.section > DEAD]
    return Place(list(state.tables.listing.failed_children.values()), others if has_any else ())


class KnownShares:
    """An entry of the `SearchCache`: the shares of all queues for each block, and their size."""

    def __init__(self) -> None:
        self.size = 0
        self.by_block: dict[int, tuple[list[Share], int]] = {}

    def add(self, block: int, shares: list[Share], room: int) -> None:
        """Keep the result for a block, if it fits."""
        names = {name or "": None for each in shares for name in (*each.types, *each.tenants)}
        texts = [*names, *[text for each in shares for text in each.cause]]
        texts += [error for _, _, error in [each.last for each in shares]]
        size = _ITEM_BYTES * (2 + len(names)) + 2 * sum(map(len, texts))
        size += sum([_SHARE_BYTES + _TASK_BYTES * len(each.times) for each in shares])
        if self.size + size <= room:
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
        self._wanted = query.filter.in_wall_time(state.calendar_offset_ms)._replace(status=FAILED)
        self._by = BlockFilter(state, self._wanted, None)
        self._by.classes = {of: None for of in self._by.classes if of.is_child == query.of_children}
        self._work = 0
        self._causes: dict[Cause, Cause] = {}  # Makes equal causes share one object.
        self._by_line: dict[str, Cause] = {}

    def search(self, cursor: int) -> int | None:
        state, wanted, found = self._state, self._wanted, dict[Cause, list[Task]]()
        search = Search(state, wanted, sees=self._query.sees, among=self._by.classes.__contains__)
        following = None
        for look in with_content(search.newest_first(cursor), wanted, state.read):
            self._sort([look.task] if look.task else [], found)
            self._work += look.examined + look.surcharge
            if self._work >= EXAMINED_MAX:
                following = look.cursor
                break
        self.shares += _shares(found)
        return following

    def go_on(self, place: Place) -> Place | None:
        tasks, numbers, done = place
        found: dict[Cause, list[Task]] = {}
        while done < len(tasks) and self._work < EXAMINED_MAX:
            some = tasks[done : done + _TASKS_AT_ONCE]
            self._sort(some, found)
            done += len(some)
        self.shares += _shares(found)
        if done >= len(tasks):
            done += self._add_blocks(numbers[done - len(tasks) :])
        return None if done == len(tasks) + len(numbers) else place._replace(done=done)

    def _add_blocks(self, numbers: Sequence[int]) -> int:
        """Add the first blocks, up to one that has to be read. Return how many these are."""
        state, room = self._state, search_cache.bytes_max(self._state.memory_bytes_max)
        timeless = self._wanted._replace(
            created_from_ms=None,
            created_before_ms=None,
            finished_from_ms=None,
            finished_before_ms=None,
        )
        key = search_cache.key_of("shares", timeless, self._query.of_children)
        entry = state.search_cache.get(key)
        known = entry if isinstance(entry, KnownShares) else KnownShares()
        size, count = known.size, 0
        while count < len(numbers) and self._work < EXAMINED_MAX and not state.lacks_bodies():
            block = state.of(Archive).blocks.get(numbers[count])
            count += 1
            shares = [] if block is None else self._of_block(block, known, room * 3 // 4)
            self.shares += shares
            self._work += 1 + len(shares)
        if known.size > size:
            state.search_cache.put(key, known, room)
        return count

    def _of_block(self, block: Block, known: KnownShares, room: int) -> list[Share]:
        is_whole = self._by.covers(block)
        if is_whole and block.number in known.by_block:
            return known.by_block[block.number][0]
        found: dict[Cause, list[Task]] = {}
        self._work += len(block.classes) // _CLASSES_A_LOOK
        if self._by.may_have(block):
            packed = blocks.read(self._state, block).rows
            chosen = Prefilter(self._wanted).choose(block, packed)
            self._sort([rows.unpack(packed[at]) for at in chosen], found)
            self._work += EXAMINED_MAX
            is_whole &= bool(packed)
        shares = _shares(found)
        if is_whole and not self._state.lacks_bodies():
            known.add(block.number, shares, room)
        return shares

    def _sort(self, tasks: Sequence[Task], found: dict[Cause, list[Task]]) -> None:
        """Add those *tasks* to *found* that match all filters but those for content."""
        wanted, known = self._wanted, self._state.tables.listing.causes
        group, variant = wanted.error_group, wanted.error_variant
        self._work += len(tasks) * (1 + wanted.surcharge)
        tasks = [t for t in wanted.select(tasks) if t.spec.is_child == self._query.of_children]
        if self._query.of_children:  # See `kept_children.py`.
            tasks = [task for task in tasks if task.run is not None and task.run.is_kept]
        if wanted.error is not None:
            self._work += sum([PATTERN_WORK + surcharge_of_pattern(task) for task in tasks])
            tasks = [task for task in tasks if has_pattern(task, wanted.error)]
        if wanted.error_step is not None:
            tasks = [task for task in tasks if step_in(_error_of(task)) == wanted.error_step]
        for task in tasks:
            cause = known.get(task.number) or self._cause_of(task)
            if group in (None, cause.group) and variant in (None, cause.variant):
                found.setdefault(cause, []).append(task)

    def _cause_of(self, task: Task) -> Cause:
        self._work += CAUSE_FACTOR * (PATTERN_WORK + surcharge_of_pattern(task))
        line, known = first_line(_error_of(task)), self._state.tables.listing.causes
        cause = self._by_line.get(line) or cause_of(line)
        cause = self._by_line[line] = self._causes.setdefault(cause, cause)
        if self._state.task(task.id) is task and len(known) < CAUSES_MAX:
            known[task.number] = cause
        return cause


def _shares(found: dict[Cause, list[Task]]) -> list[Share]:
    shares = []
    names: dict[str | None, str | None] = {}  # These two make equal names share one object.
    type_names: dict[str, str] = {}
    for cause, failed in found.items():
        parts: dict[tuple[str, str | None], list[Task]] = {}
        has_step = StepFailure.MASKED in cause.group
        for task in failed:
            step = step_in(_error_of(task)) if has_step else None
            parts.setdefault((task.spec.queue, step), []).append(task)
        for (queue, step), tasks in parts.items():
            times = array("q", map(blocks.finished_ms, tasks))
            last = tasks[times.index(max(times))]
            types, tenants = [task.spec.type for task in tasks], list(map(tenant_of, tasks))
            shares.append(
                Share(
                    queue,
                    cause,
                    (blocks.finished_ms(last), last.id, shortened(first_line(_error_of(last)))),
                    times,
                    tuple(map(type_names.setdefault, types, types)),
                    tuple(map(names.setdefault, tenants, tenants)),
                    step,
                )
            )
    return shares


def _error_of(task: Task) -> str | None:
    return None if task.run is None else task.run.error
