"""Copies a task's steps for readers and for leases, a page at a time."""

from __future__ import annotations

from typing import Final

from quorate.base.values import payloads
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    FIFTH_REPLAY,
    OPEN,
    StepCursor,
    StepKind,
    StepPage,
    StepView,
)
from quorate.cluster.state_machine.model import due_ms
from quorate.cluster.state_machine.records.limit_registry import Limits
from quorate.cluster.state_machine.records.steps import (
    NO_ATTEMPTS,
    Step,
    StepOutcome,
    Steps,
    outcome_size,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import (
    headroom,
    signal_reads,
    step_limits,
    step_output,
)

PAGE_BYTES_MAX: Final = 1 << 20  # A larger step gets a page of its own.
LEASE_STEPS_MAX: Final = 100  # Few, because one command can grant a thousand leases.
LEASES_STEPS_MAX: Final = 5_000  # For all leases of one reply. Further ones get empty first pages.
UNREAD_MAX: Final = 100  # For each name of a signal.

_NO_OUTCOME: Final = StepOutcome()
_NO_RUN: Final = TaskRun()
_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


def page_after(state: State, task: Task, after: StepCursor | None, limit: int) -> StepPage:
    """The next page. It is empty if *after* comes from a node that is ahead of this one."""
    run = task.run or _NO_RUN
    # Without steps, use an epoch below any that the task can get, so that readers start over then.
    steps = run.steps or Steps(task.created.index - 1)
    if after is not None and after.epoch < steps.epoch:  # The cursor is outdated.
        after = None
    following = after
    views: list[StepView] = []
    if following is None or following.epoch == steps.epoch:
        change = _collect(state, task, steps, 0 if after is None else after.change, limit, views)
        following = _new(StepCursor, (steps.epoch, change))
    values = (  # The fields of `StepPage`, in their order.
        task.spec.queue,
        task.status,
        None if run.progress is None else state.read(run.progress),
        run.progress_content_type,
        tuple(views),
        following.epoch == steps.epoch and following.change < len(steps.changes),  # more
        after,
        following,
        steps.restarts,
        tuple(steps.discarded.items()) if after is None and steps.discarded else (),
        step_output.emitted(run),
        steps.warnings if after is None else (),
        steps.seen,
        run.losses > 0,  # has_lost_worker
        _resumable(steps) if after is None and steps.resumable else (),
        _unread(task, steps) if steps.signal_counts else (),
        steps.read or (),
        not headroom.may_go_on(state, task) and headroom.is_obeyed(state, task),  # lacks_space
    )
    return _new(StepPage, values)


def page_for(state: State, task: Task, steps: Steps, worker_id: str | None, limit: int) -> StepPage:
    """The first page of the steps that a worker does not keep already."""
    after = None
    for reader, change in steps.readers:
        if reader == worker_id:
            after = StepCursor(steps.epoch, change)
    return page_after(state, task, after, min(limit, LEASE_STEPS_MAX))


def _unread(task: Task, steps: Steps) -> tuple[int, ...]:
    return tuple([step.added for step in signal_reads.unread(task, steps, each_max=UNREAD_MAX)])


def _resumable(steps: Steps) -> tuple[tuple[str, str], ...]:
    return tuple([(name, child.inputs or "") for name, child in (steps.resumable or {}).items()])


def _collect(
    state: State, task: Task, steps: Steps, change: int, limit: int, views: list[StepView]
) -> int:
    """Append the steps after *change* to *views*. Return the last change that they cover."""
    size = 0
    while change < len(steps.changes) and len(views) < limit:
        step = steps.changes[change]
        if step.changed == change + 1:  # A step is listed only at its last change, counted from 1.
            large = payloads.large_size((step.outcome or _NO_OUTCOME).result)
            size += len(step.name) + (large or outcome_size(step.outcome))
            if views and size > PAGE_BYTES_MAX:
                break
            views.append(view(state, task, step))
        change += 1
    return change


def view(state: State, task: Task, step: Step) -> StepView:
    """A copy of *step*."""
    offset_ms = state.calendar_offset_ms
    outcome = step.outcome or _NO_OUTCOME
    attempts = step.attempts or NO_ATTEMPTS
    limits: Limits = ()
    until_ms = None
    starts_in_ms = None
    if step.kind is StepKind.SLEEP or (step.attempts is not None and step.owner and step.order > 0):
        until_ms = due_ms(step.order) + (0 if step.is_dated else offset_ms)
    if attempts.limits and step.status is OPEN:
        if attempts.token and not step_limits.has_lapsed(state, attempts):
            starts_in_ms = max(0, attempts.turn_ms - state.now.wall_ms)
        elif attempts.waits_for_limit and until_ms is not None:
            limits, until_ms = attempts.limits, attempts.turn_ms + offset_ms
    values = (  # The fields of `StepView`, in their order.
        step.name,
        step.kind,
        step.status,
        step.added,
        step.position or None,
        None if outcome.result is None else state.read(outcome.result),
        outcome.content_type,
        outcome.error,
        None if outcome.exception is None else state.read(outcome.exception),
        step.task_id,
        until_ms,
        step.created_ms + offset_ms,
        None if step.finished_ms is None else step.finished_ms + offset_ms,
        step.code_version,
        payloads.large_size(outcome.result),
        None if step.outcome is None and _is_former_trace(task, step) else step.inputs,
        step.compensates,
        attempts.failed,
        limits,
        starts_in_ms,
        step.is_message,
        attempts.max_attempts if attempts.pauses and step.status is OPEN else 0,
        step.is_paused,
    )
    return _new(StepView, values)


def _is_former_trace(task: Task, step: Step) -> bool:
    """An older worker that got its digest would require the path of a patch to match it."""
    return step.name.startswith(BEGUN_PREFIX) and task.spec.plain.replay < FIFTH_REPLAY
