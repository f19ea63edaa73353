"""What follows when a task or a sleep ends.

Every way in which a task can end leads to `task_ended`, so no waiting task is forgotten. Work that
can affect many tasks is left to timers, which keep to the work budget of each log entry.
"""

from __future__ import annotations

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.rule_versions import OWN_QUEUES_FROM, TREES_FROM
from quorate.base.values.step_values import OPEN, StepStatus
from quorate.cluster.state_machine.model import due_ms
from quorate.cluster.state_machine.operations import deleting
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records.steps import ERASED, Step
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation
from quorate.cluster.state_machine.workflows import kept_children, notifications, resuming, revivals
from quorate.cluster.state_machine.workflows.records import Deletions, Workflows
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    dependencies,
    erased_children,
    family,
    headroom,
    holds,
    step_attempts,
    steps,
)


def task_ended(state: State, task: Task) -> None:
    """Close the task's steps, tell its parent and its dependants, and submit its notification."""
    spec, workflows = task.spec, state.of(Workflows)
    task_steps = None if task.run is None else task.run.steps
    if task_steps is not None:
        steps.stop_waiting(state, task)
        headroom.repay(state, task)
        steps.count_shared(state, task, users=0, unfinished=-1)
        cancellation.cancel_open_steps(state, task, is_end=True)
    if spec.is_child or spec.has_steps:
        holds.task_ended(state, task)
    if workflows.dependants and task.id in workflows.dependants:
        workflows.endings.append(dependencies.ending_of(state, task))
    if spec.is_child:
        _tell_parent(state, task)
        if state.of(Deletions).deferred:
            deleting.child_ended(state, task)
    if spec.has_steps or (task_steps is not None and task_steps.stranded):
        kept_children.parent_ended(state, task)
    if spec.notify is not None and task.status in spec.notify.on:
        notifications.submit(state, task, spec.notify)


def steps_removed(state: State, task: Task) -> None:
    """Release what the steps of a removed task share with other tasks."""
    steps.spend(state, len(steps.of(state, task).by_name))
    steps.count_shared(state, task, users=-1, unfinished=0)


def _tell_parent(state: State, child: Task) -> None:
    """End the parent's step for *child* if it is open, and set for how long the child is kept."""
    parent = family.parent_of(state, child)
    step = None if parent is None else family.step_of(parent, child)
    was_open = step is not None and step.status is OPEN
    if parent is not None and step is not None and was_open:
        ending = dependencies.ending_of(state, child)
        if step.stake == ERASED:
            ending = ending._replace(outcome=erased_children.outcome_of(child.id))
        dependencies.copy_ending(state, parent, step, ending)
        resuming.child_ended(state, parent, step, child)
        steps.announce(state, parent, step)
    if state.machine_version >= TREES_FROM:
        kept_children.keep(state, parent, child)
    elif parent is not None and step is not None and was_open:
        kept_children.keep_failed(state, parent, step, child)


def next_follow_up_ms(state: State) -> int | None:
    """The current cluster time, if dependants or children must still learn of an end."""
    workflows = state.of(Workflows)
    has_work = workflows.endings or workflows.cancellations or workflows.revivals
    return state.now.cluster_ms if has_work else None


def follow_up(state: State) -> bool:
    """Revive or cancel one child, or end one step of a dependant. Return False if there is none."""
    if state.of(Workflows).revivals:  # These come first: a cancellation skips dormant children.
        revivals.revive_next(state)
    elif state.of(Workflows).cancellations:
        _cancel_child(state)
    elif state.of(Workflows).endings:
        _tell_dependant(state)
    else:
        return False
    steps.spend(state, steps.STEPS_A_UNIT)  # It has changed a step as well as a task.
    return True


def _cancel_child(state: State) -> None:
    """Cancel one child of the oldest `Cancellation`."""
    first = state.of(Workflows).cancellations[0]
    child = state.task(first.children.pop())
    if not first.children:
        state.of(Workflows).cancellations.popleft()
    if child is None or (child.extras or NO_EXTRAS).parent != first.parent:
        return  # The child is gone, or another task has reused its id.
    if first.force:
        cancellation.force(state, child)
    elif not cancellation.is_cancellable(child):
        return
    elif not matches(first.queues, child.spec.queue):
        steps.of(state, child).is_alone = True  # The request may not reach it, so it goes on.
    elif not child_retries.is_alone(child) or state.machine_version < OWN_QUEUES_FROM:
        # Earlier rules also cancel a child that runs alone.
        cancellation.within(state, first.queues, cancellation.request, child)


def _tell_dependant(state: State) -> None:
    """End one step that waits for the oldest `Ending`. If there is none, drop the `Ending`."""
    ending = state.of(Workflows).endings[0]
    waiting = state.of(Workflows).dependants.get(ending.task_id)
    step = None if waiting is None else waiting.first
    if step is None or step.order > ending.order_max:
        state.of(Workflows).endings.popleft()
        return
    task = step.owner
    assert task is not None, "a step in an index must name its task"
    dependencies.copy_ending(state, task, step, ending)
    steps.announce(state, task, step)


def next_sleep_ms(state: State) -> int | None:
    """The wall time at which the next sleep or backoff ends."""
    step = _next_sleep(state)
    return None if step is None else _end_ms(state, step)


def end_sleep(state: State) -> bool:
    """End the sleep or backoff that is due first. Return False if none is due."""
    step = _next_sleep(state)
    if step is None or _end_ms(state, step) > state.now.wall_ms:
        return False
    task = step.owner
    assert task is not None, "a step in an index must name its task"
    state.last_task = task.id
    if step.attempts is None:
        steps.end(state, task, step, StepStatus.COMPLETED)
        steps.announce(state, task, step)
    else:
        step_attempts.end_backoff(state, task, step)
    return True


def _next_sleep(state: State) -> Step | None:
    step, dated = state.of(Workflows).sleeps.first, state.of(Workflows).dated.first
    if step is None or dated is None:
        return step or dated
    return dated if _end_ms(state, dated) < _end_ms(state, step) else step


def _end_ms(state: State, step: Step) -> int:
    return due_ms(step.order) - (state.calendar_offset_ms if step.is_dated else 0)
