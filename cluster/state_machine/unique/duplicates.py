"""Finds the earlier task that a unique task duplicates.

Since state machine version 4:

- A `unique_key` matches only in the queues that the submitter may see (*visible*).
- Equal tasks of different tenants are no duplicates, unless they have a `unique_key`.
- The period of a unique task ends when the task is cancelled or deleted.

Records from before that version name no tenant or queue. Their task tells these as long as it is
stored. After that, they match as they did when they were made.

Since version 5, a task that is being cancelled counts as cancelled.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from quorate.cluster.state_machine.model import PROCESSING, TaskStatus
from quorate.cluster.state_machine.new_task import NewTask, TaskSpec, Unique, UniqueAmong
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tables import by_number
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.rule_versions import CANCELLED_UNIQUE_FROM, DUPLICATE_SCOPES_FROM
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.unique.records import (
    RecentSubmission,
    UniqueKey,
    UniqueTasks,
    scope_of,
    unique_key,
)

_by_age: Final = attrgetter("created_ms", "task_id")


def identity_of(state: State, spec: TaskSpec, unique: Unique) -> tuple[UniqueKey, str | None]:
    """A value that is the same for the unique tasks of one command that count as equal."""
    return unique_key(spec, unique), stored_scope(state, spec, unique) if unique.in_queue else None


def stored_scope(state: State, spec: TaskSpec, unique: Unique) -> str | None:
    """The scope in the record of a task that is submitted now."""
    return scope_of(spec, unique) if state.machine_version >= DUPLICATE_SCOPES_FROM else None


def find_equal(state: State, spec: TaskSpec, unique: Unique, visible: Patterns) -> str | None:
    """The id of the earlier task that a new unique task would duplicate, if there is one."""
    key, tenant = identity_of(state, spec, unique)  # None matches all tenants; "" means no tenant.
    since_ms = state.now.wall_ms - unique.period_ms
    if unique.among is UniqueAmong.RECENT:
        recent = [
            submission
            for submission in _submissions(state, key, tenant)
            if submission.created_ms > since_ms and _counts(state, submission, tenant, visible)
        ]
        if recent:
            return max(recent, key=_by_age).task_id
    by_scope = state.of(UniqueTasks).unfinished.get(key, {})
    in_scopes = by_scope.values() if tenant is None else [by_scope.get(tenant, {})]
    equal = [
        task
        for tasks in in_scopes
        for task in tasks.values()
        if not (unique.among is UniqueAmong.RECENT and task.created.wall_ms <= since_ms)
        and not (unique.among is UniqueAmong.WAITING and _has_started(task))
        and not _is_cancelled(state, task)
        and matches(visible, task.spec.queue)
    ]
    return max(equal, key=by_number).id if equal else None


def _has_started(task: Task) -> bool:
    return task.status is PROCESSING or task.spec.has_steps


def _submissions(state: State, key: UniqueKey, tenant: str | None) -> Iterable[RecentSubmission]:
    """The records under *key*, without those that name a tenant other than *tenant*."""
    by_scope = state.of(UniqueTasks).recent.get(key, {})
    if tenant is None:
        return by_scope.values()
    return [by_scope[scope] for scope in (tenant, None) if scope in by_scope]


def _counts(
    state: State, submission: RecentSubmission, tenant: str | None, visible: Patterns
) -> bool:
    """Whether a recent submission counts. *tenant* is None for a task with a `unique_key`."""
    if state.machine_version < DUPLICATE_SCOPES_FROM:
        return True
    scope = submission.scope
    task = state.task(submission.task_id)
    if task is not None and submission.is_of(task):
        # The record is kept, because it counts again if the task is retried.
        if _is_cancelled(state, task):
            return False
        scope = task.spec.queue if tenant is None else task.spec.tenant or ""
    if scope is None:
        return True
    return matches(visible, scope) if tenant is None else scope == tenant


def _is_cancelled(state: State, task: Task) -> bool:
    if task.status.is_final or state.machine_version < CANCELLED_UNIQUE_FROM:
        return task.status is TaskStatus.CANCELLED
    return task.run is not None and task.run.cancel_requested


def remember_unique(state: State, spec: TaskSpec, task_id: str, unique: Unique) -> None:
    """Begin the period of a new task that is unique among recent tasks."""
    now_ms = state.now.wall_ms
    key, scope = unique_key(spec, unique), stored_scope(state, spec, unique)
    state.of(UniqueTasks).remember(
        RecentSubmission(key, task_id, now_ms, now_ms + unique.period_ms, scope)
    )


def new_periods(state: State, tasks: Iterable[NewTask]) -> int:
    """How many new records of recent submissions these tasks need."""
    count = 0
    for new in tasks:
        unique = None if new.extras is None else new.extras.unique
        if unique is not None and unique.among is UniqueAmong.RECENT:
            scope = stored_scope(state, new.spec, unique)
            former = state.of(UniqueTasks).find(unique_key(new.spec, unique), scope)
            count += 1 if former is None else 0
    return count


def task_removed(state: State, task: Task, *, is_deleted: bool) -> None:
    """End the period of a task that was deleted or cancelled, or keep its scope in the record."""
    unique = None if task.extras is None else task.extras.unique
    if unique is None or state.machine_version < DUPLICATE_SCOPES_FROM:
        return
    index = state.of(UniqueTasks)
    key, scope = unique_key(task.spec, unique), scope_of(task.spec, unique)
    # A record from before version 4 has the scope None. It gets its scope now, unless a record with
    # that scope exists, because the task will no longer be there to tell it.
    for submission in (index.find(key, scope), index.find(key, None)):
        if submission is None or not submission.is_of(task):
            continue
        index.forget(submission)
        if is_deleted or _is_cancelled(state, task) or index.find(key, scope) is not None:
            state.bytes_used -= sizes.KEY_BYTES
        else:
            index.remember(submission._replace(scope=scope))
