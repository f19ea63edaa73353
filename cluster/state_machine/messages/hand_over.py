"""Moves the messages that a completed task has not read to a next task.

No quota, queue length or refused type prevents that: the messages were accepted, and the cluster
needs no more space for them than before. A task that ends in another way keeps them for its retry.

Each message allows one hand-over (`Steps.hand_overs`). So n messages cause at most n next tasks,
and all are read if each task reads at least one.
"""

from __future__ import annotations

from quorate.base.values.new_task import NO_EXTRAS, NewTask, UniqueAmong
from quorate.base.values.step_values import THIRD_REPLAY, signal_of
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.parts import Part
from quorate.cluster.state_machine.records.steps import Step, Steps, outcome_size
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import adding, origins
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.workflows import signals
from quorate.cluster.state_machine.workflows.steps import steps, warning_texts


def task_ended(state: State, task: Task) -> None:
    """Hand the unread messages of a completed task over, or say why they stay."""
    task_steps = steps_of(task)
    if task_steps is None or task.status is not COMPLETED:
        return
    unread = [step for step in task_steps.by_name.values() if step.is_message]
    if not unread:
        return
    if why := reason_to_stop(state, task, task_steps):
        text = f"no task will read {len(unread):,} of the messages, because {why}"
        warning_texts.keep(state, task, (text,))
        if text not in task_steps.warnings:  # It did not fit, but the loss must not be silent.
            state.emit_event("warning", task, detail=text)
        return

    next_task = equal_task(state, task, unread) or _start_next(state, task)
    steps.discard(state, task, unread)
    # One unit of work for each message, and a fixed three for the hand-over itself.
    steps.spend(state, (len(unread) + 3) * steps.STEPS_A_UNIT)
    for step in unread:
        assert step.outcome is not None, "a signal must have its data"
        signals.store(state, next_task, signal_of(step.name)[0], step.outcome, is_message=True)
    # Each message takes its allowance along, and this hand-over has used one of them.
    steps.of(state, next_task).hand_overs += min(task_steps.hand_overs, len(unread)) - 1
    task_steps.next_task = next_task.id


def reason_to_stop(state: State, task: Task, task_steps: Steps) -> str | None:
    """Why no next task may follow *task*."""
    if transitions.run_of(state, task).cancel_requested:
        return "this task was asked to cancel"
    if origins.is_being_erased(state, task):
        return "the tenant is being erased"
    if not task_steps.hand_overs:
        return "they were handed over before, and the handler has returned without reading them"
    return None


def equal_task(state: State, task: Task, unread: list[Step]) -> Task | None:
    """The unfinished task with the same unique key, if it has space for the *unread* messages.

    Such a task can exist if *task* was retried. It must be in the same queue, because a sender's
    token may be valid for no other.
    """
    spec, unique = task.spec, (task.extras or NO_EXTRAS).unique
    assert unique is not None, "only a unique task gets messages"
    is_scoped = duplicates.is_scoped(state, task, unique)
    unfinished = unique._replace(among=UniqueAmong.UNFINISHED)
    like = duplicates.as_duplicate(NewTask(task.id, b"", spec.plain, extras=task.extras), None)
    other = state.task(duplicates.find_equal(state, like, unfinished, (spec.queue,)) or "")
    if other is None or (other.spec.tenant != spec.tenant and not is_scoped):
        return None
    size = sum([len(step.name) + outcome_size(step.outcome) for step in unread])
    is_full = signals.excess(state, other.id, steps_of(other) or Steps(0), len(unread), size)
    return None if is_full else other


def _start_next(state: State, task: Task) -> Task:
    """Add a task with the same data and options, but without a delay and dependencies."""
    extras = task.extras or NO_EXTRAS
    unique = extras.unique and extras.unique._replace(among=UniqueAmong.UNFINISHED, period_ms=0)
    extras = extras._replace(unique=unique, origin=task.id, depends_on=(), runs_anyway=False)
    spec = task.spec.plain._replace(
        has_steps=False, replay=THIRD_REPLAY, is_urgent=False, schedule=None
    )
    new = NewTask(adding.unused_id(state, task), b"", spec, extras=extras)
    return adding.add_with_payload(state, new, task.payload)


# It must come after `UNIQUE_TASKS`, which takes the ended task out of its index.
MESSAGES = Part(
    records=None,
    sections=(),
    free=None,
    task_ended=task_ended,
    needs_extras=True,
)
