"""Tells the handler's work and its compensations from Quorate's own steps. It changes nothing."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CLEANUP,
    DEPENDENCY_PREFIX,
    NOTE_PREFIX,
    PATCH_PREFIX,
    SKIPPED_PREFIX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.records.steps import Step, Steps

WORK_KINDS: Final = (StepKind.FUNCTION, StepKind.TASK)
# The prefixes of the steps that Quorate adds for its own bookkeeping.
_NOTES: Final = (BEGUN_PREFIX, DEPENDENCY_PREFIX, NOTE_PREFIX, PATCH_PREFIX, SKIPPED_PREFIX)
_SLEEP: Final = StepKind.SLEEP


def is_work(step: Step) -> bool:
    """Whether *step* is a function or a child of the handler, not Quorate's own bookkeeping."""
    return step.kind in WORK_KINDS and not step.name.startswith(_NOTES)


def undoes(step: Step) -> bool:
    """Whether *step* is a function or a child of a compensation, or what a retry left of one."""
    return step.compensates not in (None, CLEANUP) and step.kind is not _SLEEP


def made_steps(task_steps: Steps) -> list[Step]:
    """The steps that the handler has added, each of which may be a reaction to a failure."""
    return [step for step in task_steps.by_name.values() if is_work(step) or step.kind is _SLEEP]


def completed_work(candidates: Iterable[Step]) -> int:
    """How many of these steps are completed functions or children, which could have an effect."""
    completed = [step for step in candidates if step.status is StepStatus.COMPLETED]
    return len([step for step in completed if is_work(step)])


def name_of(step: Step) -> str:
    """The name of *step*, or of the step whose trace it is."""
    return step.name.removeprefix(BEGUN_PREFIX)


def is_lone_trace(task_steps: Steps, step: Step) -> bool:
    """Whether *step* is the trace of a step that had begun, and that no run has saved since."""
    return name_of(step) not in task_steps.by_name
