"""Finds the earlier task that a unique task duplicates.

Since state machine version 4:

- Equal tasks of different tenants are no duplicates, unless they have a `unique_key`.
- A `unique_key` matches only in the queues that the submitter may see (*visible*).
- The period of a unique task ends when the task is cancelled or deleted.

Records from before that version name no tenant or queue. Their task tells these as long as it is
stored. After that, they match as they did when they were made.

Since version 5, a task that is being cancelled counts as cancelled.

Since version 11, a `unique_key` is *scoped*: it counts within one queue, one type with its aliases,
and the tenant that the task has or is derived from. A period from before has no type or tenant. Its
task tells these while it is in memory. After that, the period holds for its whole queue.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from operator import attrgetter
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.new_task import (
    DIGEST_BYTES,
    NO_EXTRAS,
    NewTask,
    TaskSpec,
    Unique,
    UniqueAmong,
    with_origin_tenant,
)
from quorate.base.values.rule_versions import (
    CANCELLED_UNIQUE_FROM,
    DUPLICATE_SCOPES_FROM,
    NEXT_PAGES_FROM,
    NEXT_RUNS_FROM,
    SCOPED_KEYS_FROM,
)
from quorate.cluster.state_machine.model import PROCESSING, TaskStatus
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tables import by_number
from quorate.cluster.state_machine.records.tasks import Task, tenant_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.unique.records import (
    RecentSubmission,
    UniqueKey,
    UniqueTasks,
    scope_of,
    unfinished_scope,
    unique_key,
)

_by_age: Final = attrgetter("created_ms", "task_id")


Identity = tuple[UniqueKey, str | None]  # A key and a scope.


def is_scoped(state: State, task: Task | NewTask, unique: Unique) -> bool:
    """Whether the task has a `unique_key` that counts within its type, queue and tenant.

    A key that an older command line has copied from a backup has no type.
    """
    is_new = state.machine_version >= SCOPED_KEYS_FROM
    return is_new and not unique.in_queue and task.spec.type != ""


def identities_of(state: State, new: NewTask, unique: Unique) -> list[Identity]:
    """The task's own identity, then those under its aliases. Equal tasks have one of them."""
    spec = new.spec
    if is_scoped(state, new, unique):
        names = state.of(OptionsByType).names_of(spec.type)
        return [_scoped_period(new, unique, name) for name in names]
    tenant = stored_scope(state, spec, unique) if unique.in_queue else None
    return [(unique_key(spec, unique), tenant)]


def stored_scope(state: State, spec: TaskSpec, unique: Unique) -> str | None:
    """The scope in the record of a task that is submitted now, unless its key is scoped."""
    return scope_of(spec, unique) if state.machine_version >= DUPLICATE_SCOPES_FROM else None


def period_of(state: State, new: NewTask, unique: Unique) -> Identity:
    """The key and scope in the record of a task that is submitted now."""
    if is_scoped(state, new, unique):
        return _scoped_period(new, unique, new.spec.type)
    return unique_key(new.spec, unique), stored_scope(state, new.spec, unique)


def _scoped_period(task: Task | NewTask, unique: Unique, type_: str) -> Identity:
    """A period outlasts its task, so its key must have the type. Its scope is the tenant."""
    digest = blake2b(unique.digest + type_.encode(), digest_size=DIGEST_BYTES).digest()
    return (task.spec.queue, digest), tenant_of(task) or ""


def find_equal(state: State, new: NewTask, unique: Unique, visible: Patterns) -> str | None:
    """The id of the earlier task that a new unique task would duplicate, if there is one."""
    since_ms = state.now.wall_ms - unique.period_ms
    if unique.among is UniqueAmong.RECENT:
        periods = _periods(state, new, unique, visible)
        if recent := [period for period in periods if period.created_ms > since_ms]:
            return max(recent, key=_by_age).task_id
    equal = [
        task
        for task in _unfinished(state, new, unique)
        if not (unique.among is UniqueAmong.RECENT and task.created.wall_ms <= since_ms)
        and not (unique.among is UniqueAmong.WAITING and _has_started(task))
        and not _is_cancelled(state, task)
        and matches(visible, task.spec.queue)
    ]
    if not equal:
        return None
    # Only the newest decides: the earlier runs of a chain may not have ended yet.
    newest = max(equal, key=by_number)
    return None if is_next_run(state, new, unique, newest) else newest.id


def is_next_run(state: State, new: NewTask, unique: Unique, task: Task) -> bool:
    """Whether the equal *task* has submitted *new* for later or with other data.

    It then cannot stand for *new*. Otherwise `unique` may be what ends a recursion, such as a
    handler that saves the record whose changes submit it. A period limits how often the work is
    done, whoever asks for it.
    """
    if new.extras is None or new.extras.origin != task.id or unique.among is UniqueAmong.RECENT:
        return False
    if new.delay_ms > 0 or new.run_at_ms is not None:
        return state.machine_version >= NEXT_RUNS_FROM
    # Without a `unique_key`, equal tasks have equal data, although the bytes may differ.
    may_differ = not unique.in_queue and state.machine_version >= NEXT_PAGES_FROM
    return may_differ and not payloads.is_same(task.payload, new.payload)


def as_duplicate(new: NewTask, tenant: str | None) -> NewTask:
    """*new* in a form that is no next run. *tenant* is its own, or that of its origin."""
    extras = (new.extras or NO_EXTRAS)._replace(origin=None)
    if tenant is not None and tenant_of(new) is None:
        extras = with_origin_tenant(extras, tenant)
    return new._replace(delay_ms=0, run_at_ms=None, extras=extras)


def foreign_part(state: State, new: NewTask, unique: Unique, visible: Patterns) -> str | None:
    """Say "type" or "tenant" if an unfinished task with the `unique_key` of *new* has another."""
    by_scope = state.of(UniqueTasks).unfinished.get(unique_key(new.spec, unique), {})
    names = state.of(OptionsByType).names_of(new.spec.type)
    # The answer must not depend on the order of the index, which a snapshot does not keep.
    parts = [
        "tenant" if task.spec.type in names else "type"
        for tasks in by_scope.values()
        for task in tasks.values()
        if not _is_alike(state, new, task)
        and not _is_cancelled(state, task)
        and matches(visible, task.spec.queue)
    ]
    return max(parts, default=None)


def _is_alike(state: State, new: NewTask, task: Task) -> bool:
    names = state.of(OptionsByType).names_of(new.spec.type)
    return task.spec.type in names and tenant_of(task) == tenant_of(new)


def _unfinished(state: State, new: NewTask, unique: Unique) -> list[Task]:
    """The unfinished tasks that have the identity of *new*."""
    by_scope = state.of(UniqueTasks).unfinished.get(unique_key(new.spec, unique), {})
    if is_scoped(state, new, unique):
        in_scope = by_scope.get(unfinished_scope(new, unique), {})
        return [task for task in in_scope.values() if _is_alike(state, new, task)]
    ((_, tenant),) = identities_of(state, new, unique)  # None matches all; "" means no tenant.
    in_scopes = by_scope.values() if tenant is None else [by_scope.get(tenant, {})]
    return [task for tasks in in_scopes for task in tasks.values()]


def _periods(
    state: State, new: NewTask, unique: Unique, visible: Patterns
) -> list[RecentSubmission]:
    """The records that count for *new*, whatever their age."""
    identities = identities_of(state, new, unique)
    if not is_scoped(state, new, unique):
        ((key, tenant),) = identities
        return [
            submission
            for submission in _submissions(state, key, tenant)
            if _counts(state, submission, tenant, visible)
        ]
    older = unique_key(new.spec, unique)
    periods = []
    for key, scope in (*identities, (older, new.spec.queue), (older, None)):
        period = state.of(UniqueTasks).find(key, scope)
        if period is not None and _holds_for(state, period, new):
            periods.append(period)
    return periods


def _holds_for(state: State, period: RecentSubmission, new: NewTask) -> bool:
    task = state.task(period.task_id)
    if task is None or not period.is_of(task):
        return True
    is_equal = task.spec.queue == new.spec.queue and _is_alike(state, new, task)
    return is_equal and not _is_cancelled(state, task)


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


def remember_unique(state: State, new: NewTask, unique: Unique) -> None:
    """Begin the period of a new task that is unique among recent tasks."""
    now_ms = state.now.wall_ms
    key, scope = period_of(state, new, unique)
    state.of(UniqueTasks).remember(
        RecentSubmission(key, new.id, now_ms, now_ms + unique.period_ms, scope)
    )


def new_periods(state: State, tasks: Iterable[NewTask]) -> int:
    """How many new records of recent submissions these tasks need."""
    count = 0
    for new in tasks:
        unique = None if new.extras is None else new.extras.unique
        if unique is not None and unique.among is UniqueAmong.RECENT:
            key, scope = period_of(state, new, unique)
            former = state.of(UniqueTasks).find(key, scope)
            count += 1 if former is None else 0
    return count


def task_removed(state: State, task: Task, *, is_deleted: bool) -> None:
    """End the period of a task that was deleted or cancelled, or keep its scope in the record."""
    unique = None if task.extras is None else task.extras.unique
    if unique is None or state.machine_version < DUPLICATE_SCOPES_FROM:
        return
    index = state.of(UniqueTasks)
    older_key, older_scope = unique_key(task.spec, unique), scope_of(task.spec, unique)
    places: list[Identity] = [(older_key, older_scope), (older_key, None)]
    if is_scoped(state, task, unique):
        places.insert(0, _scoped_period(task, unique, task.spec.type))
    key, scope = places[0]
    # A record from older rules gets the first place now, unless that is taken, because the task
    # will no longer be there to tell its scope.
    for submission in [index.find(place[0], place[1]) for place in places]:
        if submission is None or not submission.is_of(task):
            continue
        index.forget(submission)
        if is_deleted or _is_cancelled(state, task) or index.find(key, scope) is not None:
            state.bytes_used -= sizes.KEY_BYTES
        else:
            index.remember(submission._replace(key=key, scope=scope))
