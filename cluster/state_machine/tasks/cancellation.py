"""Cancels tasks. A task with steps runs once more, so that its handler can undo what it did.

`cancel_requests.py` has what a person's cancel does besides.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.base.values.rule_versions import (
    CHILD_RETRIES_FROM,
    OWN_QUEUES_FROM,
    SPARED_FROM,
)
from quorate.base.values.step_values import (
    CANCEL,
    CLEANUP,
    THIRD_REPLAY,
    WARNING_CHARACTERS_MAX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.model import BLOCKED, LOST, PROCESSING, RETRYING, TaskStatus
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.steps import (
    ABANDONED,
    DETACHED,
    Step,
    Steps,
    children_of,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, overruns, transitions
from quorate.cluster.state_machine.workflows.records import Cancellation, Workflows
from quorate.cluster.state_machine.workflows.steps import family, pausing, steps, warning_texts

_FORCED: Final = "the task was cancelled by force, so its handler has had no chance to compensate"


def is_cancellable(task: Task) -> bool:
    """Whether `request` would change anything."""
    return not (task.status.is_final or (task.run is not None and task.run.cancel_requested))


def request(state: State, task: Task) -> None:
    """Cancel a task for which `is_cancellable` holds."""
    if task.status is not PROCESSING and not task.spec.has_steps:
        transitions.finish(state, task, TaskStatus.CANCELLED)
        return
    run = transitions.run_of(state, task)
    run.cancel_requested = True
    state.emit_event("cancel_requested", task, worker_id=run.worker_id)
    if task.spec.has_steps:
        add_cancel_step(state, task, run)


def add_cancel_step(state: State, task: Task, run: TaskRun) -> None:
    """Store the request as a step, whose position makes each replay stop at the same wait."""
    task_steps = steps.of(state, task)
    # The lease that may not know of the request yet; 0 if the task is not running.
    task_steps.cancel_token = (run.lease_token or 0) if task.status is PROCESSING else 0
    step = Step(CANCEL, StepKind.CANCEL, state.now.wall_ms)
    steps.add_ended(state, task, step, StepStatus.COMPLETED, None)
    steps.announce(state, task, step)
    cancel_open_steps(state, task, is_end=False)
    if state.machine_version >= SPARED_FROM:
        warn_of_spared(state, task, spared_steps(task_steps))
    if task.status is BLOCKED:
        wait_for_children(state, task)
    elif task.status is RETRYING:
        transitions.make_ready(state, task)


def spared_steps(task_steps: Steps) -> list[str]:
    """The names of the open functions and children that compensate, other than cleanups."""
    marked = [step for step in task_steps.open_steps() if step.compensates not in (None, CLEANUP)]
    return [step.name for step in marked if step.kind is not StepKind.SLEEP]


def warn_of_spared(state: State, task: Task, names: list[str]) -> None:
    """Warn that these steps go on. Only the user knows whether they undo work or are fallbacks."""
    if names:
        others = f" and {len(names) - 1:,} more" if len(names) > 1 else ""
        text = (
            f"the cancel spares the compensation {names[0]!r}{others}: only a cancel with `force` "
            "stops it. If it is a fallback, put it inside `context.compensating(False)`"
        )
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))


def wait_for_children(state: State, task: Task) -> None:
    """Let a blocked task wait for the children that are being cancelled, and for nothing else."""
    still_open = [step for step in steps.of(state, task).open_steps() if not step.compensates]
    steps.block(state, task, [[step.name for step in still_open if step.task_id is not None]])


def cancel_open_steps(state: State, task: Task, *, is_end: bool) -> None:
    """End the sleeps, backoffs and waits for dependencies now, and cancel the children soon.

    A child's step stays open until the child ends, because it may still complete. Compensations and
    running functions go on, unless the task itself has ended (*is_end*).
    """
    task_steps = steps.of(state, task)
    if not task_steps.open:
        return
    steps.spend(state, len(task_steps.by_name))
    still_open = [step for step in task_steps.open_steps() if is_end or not step.compensates]
    abandon(state, task, still_open)
    for step in still_open:
        waits_for_timer_or_dependency = step.owner is not None  # See `Workflows.watch`.
        if waits_for_timer_or_dependency or (is_end and step.needs_worker):
            steps.end(state, task, step, StepStatus.CANCELLED)


def abandon(state: State, task: Task, still_open: list[Step]) -> None:
    """Have the children of these steps cancelled, because *task* no longer needs them."""
    if state.machine_version >= CHILD_RETRIES_FROM:
        for step in still_open:
            if step.task_id is not None and step.fate != DETACHED:
                step.fate = ABANDONED
    cancel_children(state, task, children_of(still_open), force=False)


def cancel_children(state: State, task: Task, children: list[str], *, force: bool) -> None:
    """Have these children cancelled, as fast as the work budget allows."""
    if children:
        cancellation = Cancellation(task.id, force, children)
        state.of(Workflows).cancellations.append(cancellation)


def within(state: State, queues: Patterns, act: Callable[[State, Task], None], task: Task) -> None:
    """Call *act*, and limit the cancellations of descendants that it causes to *queues*."""
    pending = state.of(Workflows).cancellations
    earlier = len(pending)
    act(state, task)
    is_limited = queues not in (None, ("*",))  # Both stand for all queues.
    if is_limited and state.machine_version >= OWN_QUEUES_FROM:
        for at in range(earlier, len(pending)):
            pending[at] = pending[at]._replace(queues=queues)


def force(state: State, task: Task) -> None:
    """End a task and its descendants without running their handlers again."""
    if task.spec.has_steps:
        # Even a child that has ended may have descendants that are undoing their work.
        task_steps = steps.of(state, task)
        steps.spend(state, len(task_steps.by_name))
        children = [
            *family.discarded_children(state, task),
            *task_steps.resumable_children(),
            *children_of(task_steps.by_name.values()),
        ]
        cancel_children(state, task, children, force=True)
        if task.spec.plain.replay >= THIRD_REPLAY and not task.status.is_final:
            warning_texts.keep(state, task, (_FORCED,))
    if not task.status.is_final:
        abort(state, task, TaskStatus.CANCELLED, None)


def abort(state: State, task: Task, status: TaskStatus, error: str | None) -> None:
    """End an unfinished task now. A run keeps its key and its limits until it has stopped."""
    worker_id = None
    if task.status is PROCESSING:
        let_overrun(state, task)
        worker_id = leases.take_back(state, task).id
    transitions.finish(state, task, status, worker_id, error=error)


def stop_run(state: State, task: Task, error: str) -> None:
    """End a run that cannot go on, although its code has not given up. Fail or pause the task."""
    if not task.spec.plain.pauses:
        abort(state, task, TaskStatus.FAILED, error)
        return
    let_overrun(state, task)
    pausing.pause_child(state, task, error, leases.take_back(state, task).id)


def let_overrun(state: State, task: Task) -> None:
    """Let a run that is about to lose its lease keep its key and its limits until it stops."""
    run = transitions.run_of(state, task)
    assert run.worker_id is not None, "a running task must have a worker"
    if task.spec.tables.workers[run.worker_id].status is not LOST:
        overruns.begin(state, task, run)
