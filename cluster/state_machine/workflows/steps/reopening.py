"""Lets a workflow wait again for a child that is retried.

`child_retries.py` decides whether that is possible. This module leaves the other children alone,
and its cost does not grow with their number.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.frozen_texts import STOPPED, StopReason
from quorate.cluster.state_machine.model import PROCESSING
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import DETACHED, RETRIED, Resumable, Step, Steps
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation, leases, transitions
from quorate.cluster.state_machine.workflows.steps import (
    resumable_children,
    step_output,
    step_retries,
    steps,
    waking,
)

_WHY: Final = "a child is retried"


def reopen(state: State, parent: Task, step: Step, cancelled: list[Step]) -> None:
    """Open *step* again. Those of the *cancelled* steps that ended after it will start again.

    They may have lost a race against the failure, or were cut off by the end that it has caused.
    *cancelled* is sorted by position. They are removed from it, because siblings share that list.
    """
    parent_steps = steps.of(state, parent)
    later = []
    while cancelled and cancelled[-1].position > step.position:
        later.append(cancelled.pop())
    if later:
        step_retries.discard_plainly(state, parent, parent_steps, later)
    resumable_children.set_resumable(state, parent, parent_steps, step.name, None)
    step_output.retried(transitions.run_of(state, parent), [step])
    steps.reopen(state, parent, step)
    step.fate = RETRIED


def tell(state: State, parent: Task, step: Step) -> None:
    """Keep an unfinished *parent* from acting on the former outcome of *step*."""
    parent_steps = steps.of(state, parent)
    state.emit_event("step", parent, detail=step.name)
    transitions.run_of(state, parent).late_token = None  # Accept no outcome from a lost worker.
    if parent.status is PROCESSING:
        cancellation.let_overrun(state, parent)
        leases.give_back(state, parent, why=_WHY)
    elif parent_steps.wait is not None and _awaits_retried_children(parent_steps):
        parent_steps.wait.add(step.name, sizes.AWAITED_BYTES)
        steps.grow(state, parent, parent_steps, sizes.AWAITED_BYTES)
    elif waking.is_wakeable(parent):
        waking.request(state, parent, step.name)


def hide_stops(state: State, task: Task, task_steps: Steps) -> None:
    """Keep the next run of a failed task from seeing the steps at which its retry has stopped."""
    for step in task_steps.by_name.values():
        error = None if step.outcome is None else step.outcome.error
        has_stopped = STOPPED.matches(error) and not step.is_dependency
        if has_stopped and step.fate != DETACHED and step.name not in (task_steps.resumable or ()):
            # Without the reason that `resuming.py` has stored, the next run would resume the child.
            found = StopReason.from_error(error)
            stop = None if found is None else (found.task_id, found.reason)
            earlier = Resumable(step.task_id or "", step.inputs, step.stake, stop=stop)
            resumable_children.set_resumable(state, task, task_steps, step.name, earlier)


def detach(state: State, parent: Task, step: Step) -> None:
    """Keep the outcome of *step* through each plain retry of *parent*."""
    step.fate = DETACHED
    resumable_children.set_resumable(state, parent, steps.of(state, parent), step.name, None)


def _awaits_retried_children(task_steps: Steps) -> bool:
    """Whether the task waits for retried children. It must not be woken then.

    A replay might see the failure of another child, end the task, and so cancel the retried ones.
    """
    assert task_steps.wait is not None, "the task must be blocked"
    first = task_steps.by_name.get(next(iter(task_steps.wait.lists)))
    return len(task_steps.wait.missing) == 1 and first is not None and first.fate == RETRIED
