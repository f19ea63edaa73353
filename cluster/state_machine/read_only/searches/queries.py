"""Queries that find tasks, and their results.

Each query examines a limited number of tasks, so that it takes only a few milliseconds. To get the
rest, the caller continues from the cursor in the result.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from typing import ClassVar, Literal, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.new_task import NO_EXTRAS, Extras, NewTask, TaskSpec
from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.model import FAILED, RaisedException, TaskStatus
from quorate.cluster.state_machine.operations import filtered_actions
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import EXAMINED_MAX, READ_BYTES_MAX, Query, Sees
from quorate.cluster.state_machine.read_only.searches.waiting import (
    blocked_on,
    blocked_until_ms,
    waiting,
    waits_like_others,
)
from quorate.cluster.state_machine.records.pauses import Pause, paused_tasks, pauses_of
from quorate.cluster.state_machine.records.steps import StepCounts
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.records.task_index import PAGE_BITS, SearchStep, with_error
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, Scope, UsesQueue, no_queue, of_queue
from quorate.cluster.state_machine.state import State

_NUMBERS = 1 << 64  # Above any task number. A `CountTasks` cursor is `block * _NUMBERS + number`.
Order = Literal["newest", "oldest", "last_failed"]  # The last lists only dead letters.

_NO_RUN = TaskRun()  # The default values for a task that has no `TaskRun` record.


class TaskView(NamedTuple):
    """A task as it was when the query was answered. Times are calendar time in milliseconds."""

    id: str
    type: str
    payload: bytes
    content_type: str
    queue: str
    priority: int
    spec: TaskSpec  # This record and the next have all options of the task.
    extras: Extras | None
    meta: tuple[tuple[str, str], ...]  # The task's own metadata, or else that of its type.
    traceparent: str | None
    submitted_by: str | None
    status: TaskStatus
    created_at_ms: int
    run_at_ms: int | None
    started_at_ms: int | None
    finished_at_ms: int | None
    retry_at_ms: int | None
    attempts: int
    deliveries: int
    worker_id: str | None
    lease_token: int | None
    progress: bytes | None
    progress_content_type: str | None
    result: bytes | None
    result_content_type: str | None
    error: str | None
    cancel_requested: bool
    waiting_for: str | None  # Why the task is not leased yet: see `waiting.py`.
    waiting_detail: str | None
    exceptions: tuple[RaisedException, ...] = ()  # The exceptions of the newest failed attempts.
    code_version: str | None = None  # The version of the code that ran the task last.
    schedule: str | None = None  # The schedule that submitted the task.
    step_counts: StepCounts | None = None
    blocked_on: tuple[str, ...] = ()  # The first of the steps that a blocked task waits for.
    has_lost_bodies: bool = False  # Only in lists: some of its bodies are shown as null.
    payload_bytes: int | None = None  # The size of a large payload, which is left out.
    result_bytes: int | None = None  # The same for the result.
    warnings: tuple[str, ...] = ()
    blocked_until_ms: int | None = None
    children: int = 0  # How many of its steps are children.
    child_counts: StepCounts = ()
    next_task: str | None = None  # The task that has got its unread messages.
    pause: Pause | None = None  # The first one, of the task or of a descendant that it waits for.


@dataclass(frozen=True, slots=True)
class GetTask(Query[TaskView | None]):
    """One task; None if it does not exist."""

    task_id: str


@answers(GetTask, scope=no_queue, hides=Hides.RESULT)
def get_task(state: State, query: GetTask) -> TaskView | None:
    """The task, if it exists."""
    task = lookups.read_task(state, query.task_id)
    return None if task is None else task_view(state, task)


class TaskPage(NamedTuple):
    """Tasks in the order of the query, and the cursor of the next page."""

    tasks: tuple[TaskView, ...]
    next: int | None


@dataclass(frozen=True, slots=True)
class ListTasks(Query[TaskPage]):
    """The tasks that match."""

    skips_lost_bodies: ClassVar[bool] = True
    filter: TaskFilter = ANY_TASK
    limit: int = 50
    cursor: int | None = None  # The `next` cursor of the previous page.
    sees: Sees | None = None
    skips_children: bool = False  # Except those whose parent the reader may be unable to see.
    order: Order = "newest"
    needs_steps: bool = False  # Only workflows.


def _of_named_queue(query: ListTasks) -> Scope:
    return () if query.filter.queue is None else (UsesQueue(query.filter.queue),)


@answers(ListTasks, scope=_of_named_queue, hides=Hides.RECORDS)
def list_tasks(state: State, query: ListTasks) -> TaskPage:
    """A page of the tasks that match.

    The cursor is a task number, or the sort key of a dead letter.
    """
    starts = {"newest": state.newest_number + 1, "last_failed": state.newest_arrival + 1}
    bound = starts.get(query.order, 0) if query.cursor is None else query.cursor
    task_filter = query.filter.in_wall_time(state.calendar_offset_ms)
    search = Search(state, task_filter, sees=query.sees)
    found: list[TaskView] = []
    examined = 0
    steps = _search_in_order(search, task_filter, query, bound)
    for step in with_content(steps, task_filter, state.read):
        if step.task is not None and not _is_skipped(state, query, step.task):
            if len(found) >= query.limit:
                return TaskPage(tuple(found), bound)
            found.append(_view_for_list(state, step.task))
        bound = step.cursor
        examined += step.examined + step.surcharge
        if examined >= EXAMINED_MAX or state.has_read(READ_BYTES_MAX):
            is_last = query.order == "newest" and bound <= _lowest_number(state)
            return TaskPage(tuple(found), None if is_last else bound)
    return TaskPage(tuple(found), None)


def _search_in_order(
    search: Search, task_filter: TaskFilter, query: ListTasks, bound: int
) -> Iterator[SearchStep]:
    if query.order != "last_failed":
        yield from (search.newest_first if query.order == "newest" else search.oldest_first)(bound)
        return
    for step in search.dead(bound, direction=-1):
        task, work = step.task, step.examined
        if task is not None:
            (checked,) = with_error([task], task_filter)
            yield SearchStep(step.cursor, work + checked.examined, checked.task, checked.surcharge)
        else:
            yield SearchStep(step.cursor, work, None)


@dataclass(frozen=True, slots=True)
class GetSearched(Query[int]):
    """About how many percent of all tasks lie before this cursor of `ListTasks`."""

    cursor: int


@answers(GetSearched, scope=no_queue, hides=Hides.NOTHING)
def get_searched(state: State, query: GetSearched) -> int:
    """The estimate counts the numbers since the oldest task that is kept."""
    end = state.newest_number + 1
    return max(0, min(99, 100 * (end - query.cursor) // (end - _lowest_number(state))))


def _lowest_number(state: State) -> int:
    """Where the first page of the listing begins."""
    pages = state.of(Archive).pages.first, next(state.tables.listing.pages(), None)
    return min([page.number << PAGE_BITS for page in pages if page is not None], default=0)


def _is_skipped(state: State, query: ListTasks, task: Task) -> bool:
    if query.needs_steps and not task.spec.has_steps:
        return True
    if not (query.skips_children and task.spec.is_child):
        return False
    parent = state.task((task.extras or NO_EXTRAS).parent or "")
    return query.sees is None or (parent is not None and query.sees(parent.spec.queue))


class TaskCount(NamedTuple):
    """How many of the examined tasks match, and the cursor to continue from."""

    matching: int
    next: int | None


@dataclass(frozen=True, slots=True)
class CountTasks(Query[TaskCount]):
    """The number of tasks that `ActOnTasks` would change."""

    skips_lost_bodies: ClassVar[bool] = True
    action: OperationKind
    filter: TaskFilter
    cursor: int | None = None  # The `next` cursor of the previous result.
    lost: Callable[[], Collection[Stored]] = tuple  # The bodies that no member has.


@answers(CountTasks, scope=lambda query: (UsesQueue(query.filter.queue),), hides=Hides.NOTHING)
def count_tasks(state: State, query: CountTasks) -> TaskCount:
    """The number of tasks that an action would change. The newest tasks are examined first.

    The first step also counts the blocks of the archive that need not be read. The cursor has the
    newest block of that moment, and a task number.
    """
    action = filtered_actions.action_for(query.action, query.filter)
    task_filter = query.filter.in_wall_time(state.calendar_offset_ms)
    among = action.applies_to_archived
    search = Search(state, task_filter, among=among, lost=query.lost())
    if query.cursor is None:
        counted, bound = state.of(Archive).newest_block, state.newest_number + 1
    else:
        counted, bound = divmod(query.cursor, _NUMBERS)
    search.counted_until = counted
    matching = search.count_covered() if query.cursor is None else 0
    examined = 0
    for step in with_content(search.newest_first(bound), task_filter, state.read):
        if step.task is not None and action.applies(state, step.task):
            matching += 1
        examined += step.examined + step.surcharge
        if examined >= EXAMINED_MAX:
            return TaskCount(matching, counted * _NUMBERS + step.cursor)
    return TaskCount(matching, None)


class DeadPage(NamedTuple):
    """Dead letters in the order in which they failed, and the cursor of the next page."""

    tasks: tuple[TaskView, ...]
    total: int  # How many dead letters match, on all pages together.
    next: int | None


@dataclass(frozen=True, slots=True)
class ListDead(Query[DeadPage]):
    """The dead letters that match every given filter."""

    skips_lost_bodies: ClassVar[bool] = True
    queue: str | None = None
    type: str | None = None
    limit: int = 50
    cursor: int | None = None  # The `next` cursor of the previous page.


@answers(ListDead, scope=of_queue, hides=Hides.CURSORS)
def list_dead(state: State, query: ListDead) -> DeadPage:
    """A page of the matching dead letters. Its cursor is the sort key of a task."""
    total = state.tables.dead.count(queue=query.queue, type_=query.type)
    search = Search(state, TaskFilter(FAILED, query.queue, query.type))
    views: list[TaskView] = []
    examined = cursor = 0
    for step in search.dead(query.cursor or 0, direction=1):
        is_full = len(views) >= query.limit or state.has_read(READ_BYTES_MAX)
        if examined >= EXAMINED_MAX or (is_full and step.cursor > cursor):
            return DeadPage(tuple(views), total, cursor)
        if step.task is not None:
            views.append(_view_for_list(state, step.task))
        if step.task is not None or not views:  # The cursor names no task that was left out.
            cursor = step.cursor
        examined += step.examined
    return DeadPage(tuple(views), total, None)


def task_view(state: State, task: Task) -> TaskView:
    """A copy of the task."""
    spec = task.spec
    extras = task.extras or NO_EXTRAS
    run = task.run or _NO_RUN
    reason, detail = waiting(state, task)
    return TaskView(
        id=task.id,
        type=spec.type,
        payload=state.read(task.payload),
        content_type=spec.content_type,
        queue=spec.queue,
        priority=spec.priority,
        spec=spec.plain,
        extras=task.extras,
        meta=extras.meta or spec.meta,
        traceparent=extras.traceparent,
        submitted_by=extras.submitted_by,
        status=task.status,
        created_at_ms=calendar.date_ms(state, task.created.wall_ms),
        run_at_ms=calendar.run_date_ms(state, task),
        started_at_ms=calendar.date_ms(state, run.started_at_ms),
        finished_at_ms=calendar.date_ms(state, run.finished_at_ms),
        retry_at_ms=calendar.date_ms(state, run.retry_at_ms),
        attempts=run.attempts,
        deliveries=run.deliveries,
        worker_id=run.worker_id,
        lease_token=run.lease_token,
        progress=None if run.progress is None else state.read(run.progress),
        progress_content_type=run.progress_content_type,
        result=None if run.result is None else state.read(run.result),
        result_content_type=run.result_content_type,
        error=run.error,
        cancel_requested=run.cancel_requested,
        waiting_for=reason,
        waiting_detail=detail,
        exceptions=_exceptions(state, run) if run.exceptions else (),
        code_version=run.code_version,
        schedule=spec.schedule,
        step_counts=None if run.steps is None else run.steps.counts(),
        blocked_on=() if run.steps is None else blocked_on(run.steps),
        warnings=() if run.steps is None else run.steps.warnings,
        blocked_until_ms=None if run.steps is None else blocked_until_ms(state, run.steps),
        children=0 if run.steps is None else run.steps.children,
        child_counts=run.steps.child_counts() if run.steps and run.steps.children else (),
        next_task=None if run.steps is None else run.steps.next_task,
        pause=None if run.steps is None else _first_pause(task),
        payload_bytes=payloads.large_size(task.payload),
        result_bytes=payloads.large_size(run.result),
    )


def _first_pause(task: Task) -> Pause | None:
    paused = next(paused_tasks(task), None)
    return None if paused is None else pauses_of(paused)[0]


def likeness(state: State, new: NewTask) -> object:
    """A key for the task that was added for *new*, or None.

    The views of tasks with equal keys differ only by the id, payload and extras as submitted.
    """
    task = state.task(new.id)
    if task is None or task.run_at_ms is not None or new.spec.is_large or task.extras != new.extras:
        return None
    return (task.spec, task.created.wall_ms) if waits_like_others(state, task) else None


def _view_for_list(state: State, task: Task) -> TaskView:
    """Like `task_view`, without the bodies that are lost: see `Query.skips_lost_bodies`."""
    view, run = task_view(state, task), task.run or _NO_RUN
    if not state.has_read(0):  # No stored body was needed, so none can be lost.
        return view
    if payloads.is_lost(task.payload, view.payload):
        view = view._replace(payload=b"null", content_type=payloads.JSON, has_lost_bodies=True)
    if payloads.is_lost(run.progress, view.progress):
        view = view._replace(progress=None, has_lost_bodies=True)
    if payloads.is_lost(run.result, view.result):
        view = view._replace(result=None, has_lost_bodies=True)
    # Item 2 of an exception is its description: see `_exceptions`.
    pairs = zip(run.exceptions, view.exceptions, strict=True)
    intact = tuple(copy for kept, copy in pairs if not payloads.is_lost(kept[2], copy[2]))
    if intact != view.exceptions:
        view = view._replace(exceptions=intact, has_lost_bodies=True)
    return view


def _exceptions(state: State, run: TaskRun) -> tuple[RaisedException, ...]:
    return tuple(
        (attempt, token, state.read(description), code_version)
        for attempt, token, description, code_version in run.exceptions
    )
