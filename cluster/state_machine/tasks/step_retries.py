"""Decides which steps a task loses when it is retried."""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import (
    CANCEL,
    DEPENDENCY_PREFIX,
    OPEN,
    STEPS_MAX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import step_output, steps, transitions

_DISCARDED_NAMES_MAX: Final = 2 * STEPS_MAX


def discard(state: State, task: Task, own: Steps, start: Step | None) -> dict[str, str]:
    """Discard the steps that must run again, and all from *start* on.

    Returns the dependencies to wait for again: see `dependencies.begin`.
    """
    horizon = own.horizon
    cancel = own.by_name.get(CANCEL)
    if start is not None and cancel is not None and cancel.added >= start.added:
        horizon = min(horizon, cancel.position)  # What the request has cancelled goes with it.
    lost = [step for step in own.by_name.values() if _is_lost(step, horizon, start)]
    if lost:
        steps.discard(state, task, lost)
        step_output.retried(transitions.run_of(state, task), lost)
    own.has_restarted_cancelled = False
    _remember(state, task, own, [step.name for step in lost if step.kind is StepKind.FUNCTION])
    return {
        step.name.removeprefix(DEPENDENCY_PREFIX): step.task_id or ""
        for step in lost
        if step.is_dependency
    }


def _is_lost(step: Step, horizon: int, start: Step | None) -> bool:
    is_success = step.status is StepStatus.COMPLETED and step.kind is not StepKind.CANCEL
    if step.kind is StepKind.SIGNAL or (step.is_dependency and is_success):
        return False
    # An ended task has open steps only for children that are being cancelled.
    if step.status is OPEN or (start is not None and step.added >= start.added):
        return True
    # A step that the handler added after a failure may have undone earlier steps. The failure must
    # then stay, or the retry would go on as if they still had their effect.
    return not is_success and step.position > horizon


def _remember(state: State, task: Task, own: Steps, names: list[str]) -> None:
    """Count the discarded functions, so that each gets a new `step_key`."""
    counts = own.discarded or {}
    before = sizes.names_bytes(counts)
    for name in names:
        counts[name] = counts.pop(name, 0) + 1
    own.discarded = dict(list(counts.items())[-_DISCARDED_NAMES_MAX:]) or None
    steps.grow(state, task, own, sizes.names_bytes(own.discarded) - before)
