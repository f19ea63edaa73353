"""Lets a workflow from a backup go on as it was. `resubmitting/` has stored it.

A task that was unfinished in the backup is *dormant*: it counts as ended, and its open steps as
cancelled. Its retry *revives* it. That opens those steps again, and discards nothing, so what had
failed stays failed. Their children follow a few in each log entry (`workflows/revivals.py`).
"""

from __future__ import annotations

from quorate.base.values.step_values import CANCEL, DEPENDENCY_PREFIX, StepStatus
from quorate.cluster.state_machine.model import BLOCKED, TaskStatus
from quorate.cluster.state_machine.records.steps import (
    DETACHED,
    ERASURE_AT_STAKE,
    NO_STAKE,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, ends_cancelled, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation, transitions
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import dependencies, family, step_retries, steps


def is_dormant(task: Task) -> bool:
    """Whether *task* waits to be revived."""
    task_steps = steps_of(task)
    return task_steps is not None and task_steps.dormant_at is not None


def objection(state: State, task: Task, from_step: str | None = None) -> str | None:
    """Why a task from a backup cannot be retried in this way yet."""
    lineage = family.lineage(state, task)
    root = lineage[-1]
    # `Steps.source` is set while a task is still being imported.
    if any(task_steps is not None and task_steps.source for task_steps in map(steps_of, lineage)):
        return f"only a part of task {root.id} is back: repeat `quorate resubmit --workflows`"
    if (task.spec.is_child or from_step is not None) and any(map(is_dormant, lineage)):
        return (
            f"task {task.id} is from a backup: first let its workflow go on as it was, with "
            f"`quorate resume {root.id}`"
        )
    return None


def revive(state: State, task: Task, task_steps: Steps) -> None:
    """Let a dormant task go on. The caller has counted it as unfinished."""
    transitions.move(state, task, BLOCKED)
    state.emit_event(BLOCKED, task)
    awaited = _reopen_steps(state, task, task_steps)
    cancel = task_steps.by_name.get(CANCEL)
    if ends_cancelled(task, transitions.run_of(state, task)):
        transitions.finish(state, task, TaskStatus.CANCELLED)
    elif awaited:
        dependencies.begin(state, task, awaited)
    elif cancel is not None and task_steps.horizon < cancel.position:
        # The handler has added no step since the request to cancel.
        cancellation.wait_for_children(state, task)
    else:
        steps.wake(state, task)


def replaced_steps(task_steps: Steps, anew: dict[str, None]) -> list[Step]:
    """The steps that a dormant task loses, because their children start *anew*."""
    return [
        step
        for step in task_steps.by_name.values()
        if step.task_id in anew and not step.is_dependency
        if step.status is not StepStatus.COMPLETED and step.position > task_steps.horizon
        if step.stake < ERASURE_AT_STAKE and step.fate != DETACHED
    ]


def _reopen_steps(state: State, task: Task, task_steps: Steps) -> dict[str, str]:
    """Open the steps that were open in the backup. Return the input of `dependencies.begin`."""
    root = family.lineage(state, task)[-1]
    anew = dict.fromkeys(steps.of(state, root).anew)
    awaited = [step for step in task_steps.interrupted_steps() if step.is_dependency]
    discarded = awaited + replaced_steps(task_steps, anew)
    step_retries.discard_replaced(state, task, task_steps, discarded)
    for step in task_steps.interrupted_steps():
        if step.stake < ERASURE_AT_STAKE:
            step.stake = NO_STAKE
        steps.revive(state, task, step)
        if step.task_id is not None:
            state.of(Workflows).revivals.append((task.id, step.name))
    task_steps.dormant_at = None
    return {step.name.removeprefix(DEPENDENCY_PREFIX): step.task_id or "" for step in awaited}
