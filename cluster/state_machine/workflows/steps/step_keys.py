"""Decides which steps keep their `step_key` in a retry. It changes nothing: `step_counts.py` does.

A step that may have had its effect needs its old key, so that the effect does not happen twice.
"""

from __future__ import annotations

from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    FIRST_REPLAY,
    REJECTION_PREFIX,
    RETRIES_FROM,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.workflows.steps.step_roles import (
    is_lone_trace,
    is_work,
    name_of,
    undoes,
)


def needs_new_key(task: Task, step: Step, *, keeps_keys: bool) -> bool:
    """Whether a lost step gets another `step_key`. One that may have had its effect does not."""
    if step.kind is not StepKind.FUNCTION:
        return False
    if keeps_keys and not step.name.startswith(REJECTION_PREFIX):
        return False
    if task.spec.plain.replay == FIRST_REPLAY:
        return True
    return step.outcome is not None and step.outcome.exception is not None and not step.is_uncertain


def kept_keys(task_steps: Steps, start: Step) -> dict[str, None]:
    """The functions and children that keep their keys if a resume goes back to *start*.

    These are the others that have not completed, and may have had an effect. A later one gets a
    new key if a compensation has completed since, which may have undone that effect.
    """
    steps = [step for step in task_steps.by_name.values() if _is_incomplete(task_steps, step)]
    compensation = _last_completed_compensation(task_steps)
    if compensation is None:
        names = [*_kept_by_earlier_resumes(task_steps), *map(name_of, steps)]
    else:
        names = [name_of(step) for step in steps if not _may_be_undone(step, compensation, start)]
    others = [name for name in names if name != name_of(start)]
    return {name: None for name in others if not name.startswith(REJECTION_PREFIX)}


def _is_incomplete(task_steps: Steps, step: Step) -> bool:
    """Whether *step* is work that has not completed, or a trace whose step has not run again."""
    if is_work(step):
        return step.status is not StepStatus.COMPLETED
    return is_lone_trace(task_steps, step)


def _last_completed_compensation(task_steps: Steps) -> Step | None:
    undoing = [step for step in task_steps.by_name.values() if undoes(step) and is_work(step)]
    completed = [step for step in undoing if step.status is StepStatus.COMPLETED]
    return max(completed, key=lambda step: step.position, default=None)


def _kept_by_earlier_resumes(task_steps: Steps) -> list[str]:
    """The lost steps whose children or keys were kept, and that no run has added again."""
    pinned = [name for name in task_steps.discarded or () if name.startswith(RETRIES_FROM)]
    names = [*(task_steps.resumable or ()), *[name.removeprefix(RETRIES_FROM) for name in pinned]]
    return [name for name in names if name and name not in task_steps.by_name]


def _may_be_undone(step: Step, compensation: Step, start: Step) -> bool:
    """Whether *step* is later than *start*, and the handler had left it before the *compensation*.

    A trace stands for its lost step. A function that the handler leaves in its backoff is cancelled
    only at the end of the task.
    """
    if step.added <= start.added:
        return False
    if 0 < step.position < compensation.position:
        return True
    if step.name.startswith(BEGUN_PREFIX):
        return start.created_ms <= step.created_ms < compensation.created_ms
    is_left = step.status is StepStatus.CANCELLED and step.kind is StepKind.FUNCTION
    return is_left and step.added < compensation.added
