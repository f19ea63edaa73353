"""The query that groups dead letters or failed children by their errors, and its result.

Like the queries in `queries.py`, it examines a limited number of tasks and returns a cursor.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from operator import add
from typing import ClassVar, NamedTuple

from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records.error_patterns import (
    PATTERN_CHARACTERS_MAX,
    PATTERN_WORK,
    first_line,
    pattern_of,
    surcharge_of_pattern,
)
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep, with_error
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, Scope, UsesQueue
from quorate.cluster.state_machine.state import State

FAILURE_STEPS = 30  # The number of time buckets in the histogram of failures.


FAILURE_STEP_MS = 120_000  # The length of one time bucket.


class FailureGroup(NamedTuple):
    """Dead letters of one type whose errors have the same pattern. Times are as in `TaskView`."""

    type: str
    pattern: str  # See `error_patterns.py`.
    # The first line of the error message, if that line is short and the same for all these tasks.
    # Otherwise this field repeats `pattern`.
    error: str
    failures: int
    first_ms: int  # When the first of these tasks failed.
    last_ms: int
    task_id: str  # The task that failed last.
    # The number of failures in each of the `FAILURE_STEPS` time buckets, oldest first.
    steps: tuple[int, ...]
    queues: tuple[str, ...] = ()
    is_apart: bool = False  # Whether these queues are among `ListFailures.apart`.


class Failures(NamedTuple):
    """The examined dead letters in groups, and the cursor to continue from."""

    groups: tuple[FailureGroup, ...]
    next: int | None


@dataclass(frozen=True, slots=True)
class ListFailures(Query[Failures]):
    """The matching dead letters, grouped by task type and error pattern, newest first."""

    skips_lost_bodies: ClassVar[bool] = True
    filter: TaskFilter = ANY_TASK
    cursor: int | None = None  # The `next` cursor of the previous result.
    # The end of the last time bucket, in calendar time. Later failures also count in that bucket.
    until_ms: int = 0
    # Instead of dead letters: the children of workflows that are unfinished or dead letters.
    of_children: bool = False
    sees: Sees | None = None
    apart: tuple[str, ...] = ()  # Patterns of queues whose tasks share no group with the others.


def _scope(query: ListFailures) -> Scope:
    return () if query.filter.queue is None else (UsesQueue(query.filter.queue),)


@answers(ListFailures, scope=_scope, hides=Hides.RECORDS)
def list_failures(state: State, query: ListFailures) -> Failures:
    """Group a batch of dead letters, newest first.

    The cursor is the sort key of the last task examined, or the number of a child.
    """
    newest = state.newest_number if query.of_children else state.newest_arrival
    bound = newest + 1 if query.cursor is None else query.cursor
    task_filter = query.filter.in_wall_time(state.calendar_offset_ms)
    groups: dict[tuple[str, str, bool], list[Task]] = {}
    next_cursor = None
    # The work of examining the matches of the simple filters, and that of finding them.
    examined = searched = 0
    steps = (
        _children(state, task_filter, bound, query.sees)
        if query.of_children
        else Search(state, task_filter, sees=query.sees).dead(bound, direction=-1)
    )
    for step in steps:
        if max(examined, searched) >= EXAMINED_MAX:
            next_cursor = bound
            break
        bound, task = step.cursor, step.task
        searched += step.examined + step.surcharge
        if task is None:
            continue
        (checked,) = with_content(with_error([task], task_filter), task_filter, state.read)
        examined += checked.examined + checked.surcharge
        if checked.task is None:
            continue
        examined += PATTERN_WORK + surcharge_of_pattern(task)
        pattern = pattern_of(_run_of(task).error)
        is_apart = bool(query.apart) and matches(query.apart, task.spec.queue)
        groups.setdefault((task.spec.type, pattern, is_apart), []).append(task)
    found = [
        _group(state, pattern, failed, query.until_ms)._replace(is_apart=is_apart)
        for (_, pattern, is_apart), failed in groups.items()
    ]
    return Failures(tuple(found), next_cursor)


def joined(one: FailureGroup, other: FailureGroup) -> FailureGroup:
    """Join two groups with the same pattern."""
    later, earlier = sorted((one, other), key=lambda group: -group.last_ms)
    return later._replace(
        error=later.error if later.error == earlier.error else later.pattern,
        failures=later.failures + earlier.failures,
        first_ms=min(earlier.first_ms, later.first_ms),
        steps=tuple(map(add, later.steps, earlier.steps)),
        queues=tuple(sorted(dict.fromkeys(one.queues + other.queues))),
    )


def _children(
    state: State, task_filter: TaskFilter, bound: int, sees: Sees | None
) -> Iterator[SearchStep]:
    """Search the failed children that their parents keep: see `kept_children.py`."""
    any_error = task_filter._replace(error=None)
    search = Search(state, any_error, sees=sees, among=lambda task_class: task_class.is_child)
    for step in search.newest_first(bound):
        is_kept = step.task is not None and _run_of(step.task).is_kept
        yield step if is_kept else step._replace(task=None)


def _group(state: State, pattern: str, tasks: list[Task], until_ms: int) -> FailureGroup:
    tasks.sort(key=lambda task: -task.sort_key)
    dates = [calendar.date_ms(state, _run_of(task).finished_at_ms or 0) for task in tasks]
    steps = [0] * FAILURE_STEPS
    for date_ms in dates:
        # `until_ms` comes from a node's own clock, which may be slow. Count failures after that
        # time in the last bucket.
        age = max(0, until_ms - 1 - date_ms) // FAILURE_STEP_MS
        if age >= FAILURE_STEPS:
            break
        steps[-1 - age] += 1
    lines = {first_line(_run_of(task).error) for task in tasks}
    has_one_line = len(lines) == 1
    line = lines.pop()
    is_common = has_one_line and len(line) <= PATTERN_CHARACTERS_MAX
    return FailureGroup(
        type=tasks[0].spec.type,
        pattern=pattern,
        error=line if is_common else pattern,
        failures=len(tasks),
        first_ms=dates[-1],
        last_ms=dates[0],
        task_id=tasks[0].id,
        steps=tuple(steps),
        queues=tuple(sorted({task.spec.queue: None for task in tasks})),
    )


def _run_of(task: Task) -> TaskRun:
    run = task.run
    assert run is not None, "a dead letter must have a Run record"
    return run
