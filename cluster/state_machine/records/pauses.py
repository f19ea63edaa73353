"""Finds what is *paused*, and so waits for a resume. `workflows/steps/pausing.py` has the rules.

A function pauses as an open step without a timer. A child pauses as a whole: it is blocked on
`RESUME`, which no step ends. A task *has a pause* if it, or a descendant that it waits for, has
either. This module changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from quorate.base.values.frozen_texts import StepFailure
from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import OPEN, RESUME
from quorate.cluster.state_machine.records.steps import NO_ATTEMPTS, Step, StepOutcome
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, steps_of


class Pause(NamedTuple):
    """A paused function or child."""

    task_id: str  # The workflow of the function, or the child.
    queue: str  # That of this task.
    workflow_id: str  # The task that has the step.
    step: str
    error: str
    since_ms: int | None  # Wall time. A child has it in its timeline.

    @property
    def message(self) -> str:
        """The error that the handler would get."""
        return StepFailure.message(self.step, "failed", self.error)


def is_paused_child(task: Task) -> bool:
    """Whether *task* is paused as a whole."""
    steps = steps_of(task) if task.spec.plain.pauses else None
    return steps is not None and steps.wait is not None and RESUME in steps.wait.lists


def paused_steps(task: Task) -> list[Step]:
    """The paused functions of *task*."""
    steps = steps_of(task)
    if steps is None or task not in task.spec.tables.listing.paused:
        return []
    return [step for step in steps.open_steps() if step.is_paused]


def paused_tasks(task: Task) -> Iterator[Task]:
    """*task* and the descendants that it waits for, if they are paused or have a paused step."""
    steps = steps_of(task)
    if steps is None or task.status.is_final or not task.spec.tables.listing.paused:
        return
    paused = task.spec.tables.listing.paused
    if task in paused:
        yield task
    if steps.children_open:
        children = task.spec.tables.listing.children.get(task.id, [])
        for child in [child for child in children if child.spec.has_steps or child in paused]:
            step = steps.by_name.get((child.extras or NO_EXTRAS).step or "")
            if step is not None and step.task_id == child.id and step.status is OPEN:
                yield from paused_tasks(child)


def has_pause(task: Task) -> bool:
    """Whether a resume of *task* would end a pause."""
    return next(paused_tasks(task), None) is not None


def pauses_of(task: Task) -> list[Pause]:
    """The pauses of *task* itself, without those of its descendants."""
    queue, found = task.spec.queue, []
    if is_paused_child(task):
        extras, error = task.extras or NO_EXTRAS, (task.run or TaskRun()).error or ""
        found.append(Pause(task.id, queue, extras.parent or "", extras.step or "", error, None))
    for step in paused_steps(task):
        error = (step.outcome or StepOutcome()).error or ""
        since_ms = (step.attempts or NO_ATTEMPTS).ended_ms
        found.append(Pause(task.id, queue, task.id, step.name, error, since_ms))
    return found


def errors_of(task: Task) -> list[str]:
    """The errors of its pauses, as *task* would have them as a dead letter."""
    return [
        f"StepFailed: {pause.message}" if pause.workflow_id == task.id else pause.error
        for pause in pauses_of(task)
    ]
