"""Tells a worker whether it still has work, and otherwise what remains of its tasks.

A task is *due* if the worker will get it without anybody's help, and without waiting for a delay,
a retry or a pause to end.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from quorate.cluster.state_machine.flow_control.queries import missing_for
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.model import BLOCKED, PENDING, RETRYING, SCHEDULED, WAITING
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.problems.census import (
    Census,
    Viewpoint,
    Work,
    chunks,
    next_step_of,
)
from quorate.cluster.state_machine.read_only.searches.waiting import blocked_on, blocked_until_ms
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, key_of, steps_of
from quorate.cluster.state_machine.records.workers import Worker, ability_tags
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, of_worker
from quorate.cluster.state_machine.state import State

DUE: Final = "due"
_TASK_WORK: Final = 4
_LIST_WORK: Final = 8


@dataclass(slots=True)
class Remaining:
    """What a worker has left to do. The counts are complete only if it has no work."""

    is_known: bool = False  # Whether the worker exists.
    in_maintenance: bool = False
    has_work: bool = False  # Whether it holds a task, or one is due.
    counts: Counter[str] = field(default_factory=Counter)  # By the result of `_state_of`.


@dataclass(frozen=True, slots=True)
class CountRemaining(Query[Census[Remaining]]):
    """One step of the count, like `CountTroubles`. It ends at the first task that is due."""

    worker_id: str
    elapsed_ms: int = 0
    cursor: Census[Remaining] | None = None


@answers(CountRemaining, scope=of_worker, hides=Hides.NOTHING)
def count_remaining(state: State, query: CountRemaining) -> Census[Remaining]:
    view = Viewpoint(state, query.elapsed_ms, sees=None)
    return next_step_of(query.cursor, view, Remaining(), partial(_count, query.worker_id))


def _count(worker_id: str, view: Viewpoint, remaining: Remaining) -> Work:
    worker = view.state.tables.workers.get(worker_id)
    if worker is None:
        return
    remaining.is_known = True
    remaining.in_maintenance = view.state.of(Maintenance).mode is not None
    if not worker.leases:
        yield from _scan_lists(view, worker, remaining)
        yield from _scan_tasks(view, worker, remaining)
    remaining.has_work |= bool(worker.leases)  # Ask again: it may have got a task during the scans.


def _scan_lists(view: Viewpoint, worker: Worker, remaining: Remaining) -> Work:
    """A shortcut for a worker that waits for a limit, and therefore asks again and again."""
    for queue in worker.queues:
        for partition in list(view.state.ready.by_queue.get(queue, ())):
            for task_list in partition.task_lists():
                first = task_list.tasks.first
                if first and _serves(worker, first.spec) and _state_of(view, first) == DUE:
                    remaining.has_work = True
                    return
        yield _LIST_WORK


def _scan_tasks(view: Viewpoint, worker: Worker, remaining: Remaining) -> Work:
    for page in list(view.state.tables.listing.pages()):
        if remaining.has_work:
            return
        yield 1
        has_waiting = any(page.statuses[status] for status in WAITING)
        if not has_waiting or page.queues.keys().isdisjoint(worker.queues):
            continue
        for tasks in chunks(list(page.tasks)):
            remaining.counts.update(
                _state_of(view, task) for task in tasks if _waits_for(view, worker, task)
            )
            yield _TASK_WORK * len(tasks)
        remaining.has_work = DUE in remaining.counts


def _waits_for(view: Viewpoint, worker: Worker, task: Task) -> bool:
    if task.status not in WAITING or not _serves(worker, task.spec):
        return False
    return view.state.tables.tasks.get(task.id) is task  # It may have been deleted meanwhile.


def _serves(worker: Worker, spec: SharedSpec) -> bool:
    if spec.queue not in worker.queues or (worker.types and spec.type not in worker.types):
        return False
    abilities = ability_tags(
        steps=worker.runs_steps, large=worker.takes_large, replay=worker.replay
    )
    return all(tag in worker.tags or tag in abilities for tag in spec.requires)


def _state_of(view: Viewpoint, task: Task) -> str:
    """`DUE`, or why a waiting task is not."""
    if task.spec.queue_record.is_paused:
        return "paused"
    if task.status is PENDING:
        return _state_of_pending(view.state, task)
    if _is_about_to_wake(view, task):
        return DUE
    return {SCHEDULED: "delayed", RETRYING: "retrying", BLOCKED: "blocked"}[task.status]


def _state_of_pending(state: State, task: Task) -> str:
    if keys.is_held_back(task) or (key_of(task) is not None and not task.has_key):
        return "behind_key"
    if state.flow.missing_of(task.spec.limits):
        return "over_limit"
    limiters = state.flow.limiters_of(task.spec) if task.spec.has_limiters else ()
    for limiter, units in limiters:
        if limiter.paused_until_ms is not None:
            return "paused"
        if limiter.concurrency is not None and units > limiter.concurrency:
            return "over_limit"
    return "over_limit" if task.spec.notify and notification_space.holds_back(state, task) else DUE


def _is_about_to_wake(view: Viewpoint, task: Task) -> bool:
    """Whether its time has come, before the leader has logged that, or a step awaits a rate."""
    calendar_ms = view.wall_ms + view.state.calendar_offset_ms
    if task.status is SCHEDULED:
        now_ms = calendar_ms if task.is_dated else view.wall_ms
        return task.run_at_ms is not None and task.run_at_ms <= now_ms
    if task.status is RETRYING:
        at_ms = None if task.run is None else task.run.retry_at_ms
        return at_ms is not None and at_ms <= view.wall_ms
    steps = steps_of(task)
    assert steps is not None, "a blocked task must have steps"
    known = filter(None, map(steps.by_name.get, blocked_on(steps)))
    awaited = [step for step in known if not missing_for(view.state, step)]
    if any(step.attempts is not None and step.attempts.waits_for_limit for step in awaited):
        return True
    until_ms = blocked_until_ms(view.state, steps)
    return until_ms is not None and until_ms <= calendar_ms
