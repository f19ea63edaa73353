"""How much space the steps of a task take, and how much they get. It changes nothing."""

from __future__ import annotations

from typing import Final

from quorate.base.values import payloads
from quorate.base.values.rule_versions import STEP_SPACE_FROM
from quorate.base.values.step_values import CANCEL
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.records.steps import (
    StepOutcome,
    Steps,
    body_weight,
    outcome_size,
    outcome_weight,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State

RESERVE_PARTS: Final = 64  # Copied results leave one in this many bytes of the disk quota free.


def used(state: State, steps: Steps | None) -> int:
    """How much of `STEPS_BYTES_MAX` a task's steps take."""
    if steps is None:
        return 0
    return steps.weight if state.machine_version >= STEP_SPACE_FROM else steps.size


def of_body(state: State, content: bytes | None) -> int:
    """How much of `STEPS_BYTES_MAX` a result or an exception in a command will take."""
    size = payloads.size_of(content)
    return body_weight(size) if state.machine_version >= STEP_SPACE_FROM else size


def of_outcome(state: State, outcome: StepOutcome) -> int:
    """How much of `STEPS_BYTES_MAX` a copy of another task's outcome will take."""
    is_weighted = state.machine_version >= STEP_SPACE_FROM
    return outcome_weight(outcome) if is_weighted else outcome_size(outcome)


def disk_for_copies(state: State) -> int:
    """How far the results of children and dependencies may fill the disk quota."""
    capacity = state.disk.capacity
    reserve = capacity // RESERVE_PARTS if state.machine_version >= STEP_SPACE_FROM else 0
    return capacity - reserve


def disk_parts(state: State, task: Task) -> int:
    """How many parts of the disk quota new steps of *task* may fill.

    A task that may have to compensate gets all. If its own results fill the disk, it would
    otherwise wait for space that only its end can free.
    """
    steps = steps_of(task)
    may_undo = steps is not None and (steps.failed > 0 or CANCEL in steps.by_name)
    is_allowed = may_undo and state.machine_version >= STEP_SPACE_FROM
    return disk_quota.PARTS if is_allowed else disk_quota.PARTS_KEPT


def survives_full_cluster(state: State, task: Task) -> bool:
    """Whether only the step fails if the cluster has no space for a result."""
    return task.spec.has_steps and state.machine_version >= STEP_SPACE_FROM
