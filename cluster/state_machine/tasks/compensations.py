"""What the steps of an ended workflow say about its compensations. It changes nothing.

Only the user knows which step a compensation has undone, so nothing here relates the two.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.cluster.state_machine.payloads import digest_of
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.step_values import (
    AFTER_FAILURE,
    BEGUN_PREFIX,
    CLEANUP,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import step_retries

GROUP_CHARACTERS: Final = 8


def has_compensated(task: Task) -> bool:
    """Whether *task* has ended with compensations, and a retry has none of them left to finish."""
    own = steps_of(task)
    if own is None or own.dormant_at is not None or not ends_with_one(own):
        return False
    return not any(map(is_compensation, step_retries.lost_steps(own, None)))


def is_compensation(step: Step) -> bool:
    """Whether *step* may undo something, or is what a retry has left of such a step."""
    return step.compensates not in (None, CLEANUP) and step.kind is not StepKind.SLEEP


def listed(own: Steps) -> Iterator[tuple[str, bool]]:
    """The name of each compensation that has begun, and whether it has completed."""
    for step in filter(is_compensation, own.by_name.values()):
        name = step.name.removeprefix(BEGUN_PREFIX)
        if name == step.name:
            yield name, step.status is StepStatus.COMPLETED
        elif name not in own.by_name:
            yield name, False


def group_of(task: Task) -> str:
    """A name that workflows share if they have the same type and the same compensations.

    The numbers of the steps do not count, because the length of a loop may differ.
    """
    found = listed(steps_of(task) or Steps(0))
    names = {f"{name.rpartition('#')[0]} {is_completed}": None for name, is_completed in found}
    return digest_of("\n".join([task.spec.type, *sorted(names)]).encode()).hex()[:GROUP_CHARACTERS]


def ends_with_one(own: Steps) -> bool:
    """Whether the last steps compensate. If the workflow has gone on, they were a fallback."""
    is_last = True
    for step in reversed(own.by_name.values()):
        if is_compensation(step):
            # A step in `compensating(False)`, such as an alert, has not moved the horizon.
            return is_last or (
                step.compensates == AFTER_FAILURE and step.position > own.horizon > 0
            )
        if step_retries.is_work(step) and not step.compensates:
            if step.status is not StepStatus.COMPLETED:
                return False
            is_last = False
    return False
