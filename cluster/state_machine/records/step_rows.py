"""The steps of a task as plain values, for snapshots and for the archive."""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final

from quorate.cluster.state_machine.model import due_key
from quorate.cluster.state_machine.records.steps import Step, StepOutcome, Steps, Wait
from quorate.cluster.state_machine.step_values import StepKind, StepStatus

_OF_STEPS: Final = (
    "ended", "horizon", "memory", "restarts", "readers", "cancel_token", "has_restarted_cancelled",
    "discarded", "signal_counts", "signal_ids", "former_children",
)  # fmt: skip
_OF_STEP: Final = (
    "finished_ms", "shared", "added", "changed", "position", "task_id", "is_dated", "code_version",
)  # fmt: skip
_values_of_steps: Final = attrgetter(*_OF_STEPS)
_values_of_step: Final = attrgetter(*_OF_STEP)
# A sleep's `order` has more than the 64 bits that msgpack allows.
_ORDER_SPLIT: Final = due_key(1, 0)
_NOT_LOADED: Final = Step("", StepKind.FUNCTION, 0)


def head_of(own: Steps) -> tuple[Any, ...]:
    """The values of *own*, without the steps themselves."""
    wait = own.wait and (own.wait.lists, own.wait.missing, own.wait.memory)
    return own.epoch, len(own.changes), wait, *_values_of_steps(own)


def of_head(head: tuple[Any, ...]) -> Steps:
    """The inverse of `head_of`. The caller must `put` each step in."""
    epoch, changes, wait, *values = head
    own = Steps(epoch)
    own.changes = [_NOT_LOADED] * changes
    own.wait = wait and Wait(dict(wait[0]), list(wait[1]), wait[2])
    for name, value in zip(_OF_STEPS, values, strict=True):
        setattr(own, name, dict(value) if isinstance(value, dict) else value)
    return own


def row_of(step: Step, outcome: StepOutcome | None) -> tuple[Any, ...]:
    """The values of *step*, with this outcome."""
    order = divmod(step.order, _ORDER_SPLIT)
    row = step.name, step.kind, step.status, step.created_ms, outcome, order
    return *row, *_values_of_step(step)


def of_row(row: tuple[Any, ...], intern: Callable[[Any], Any] = lambda value: value) -> Step:
    """The inverse of `row_of`."""
    name, kind, status, created_ms, outcome, order, *values = row
    step = Step(name, StepKind(kind), created_ms)
    for field, value in zip(_OF_STEP, values, strict=True):
        setattr(step, field, value)
    step.status, step.order = StepStatus(status), due_key(*order)
    step.code_version = intern(step.code_version)
    if outcome is not None:
        step.outcome = StepOutcome(outcome[0], intern(outcome[1]), *outcome[2:])
    return step


def put(own: Steps, step: Step) -> None:
    """Add a loaded step."""
    own.by_name[step.name] = own.changes[step.added - 1] = own.changes[step.changed - 1] = step
    own.count(step, 1)
