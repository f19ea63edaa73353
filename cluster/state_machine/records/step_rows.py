"""The steps of a task as plain values, for snapshots and for the archive.

A `Steps` record is stored as one *head*, which has its own fields, and one *row* for each step.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final

from quorate.base.values.new_task import Backoff, without_defaults
from quorate.base.values.step_values import StepKind, StepStatus
from quorate.cluster.state_machine.model import due_key
from quorate.cluster.state_machine.records.steps import (
    SUPERSEDED,
    Attempts,
    Resumable,
    Step,
    StepOutcome,
    Steps,
    Wait,
)

# The stored attributes, in their stored order.
_HEAD_FIELDS: Final = (
    "ended", "horizon", "memory", "restarts", "readers", "cancel_token", "has_restarted_cancelled",
    "discarded", "signal_counts", "signal_ids", "former_children",
    "warnings", "seen", "failed_token", "was_cut_off",
    "resumable", "resumed_at", "anew", "keeps_keys", "hand_overs", "next_task",
    "source", "dormant_at", "visible", "is_alone", "is_withdrawn", "is_resume",
    "reruns_gone", "stranded", "cancelled_below", "read",
)  # fmt: skip
_ROW_FIELDS: Final = (
    "finished_ms", "shared", "added", "changed", "position", "task_id", "is_dated", "code_version",
    "inputs", "compensates", "attempts", "stake", "is_uncertain", "is_message", "fate",
    "failed_only_on",
)  # fmt: skip
_values_of_steps: Final = attrgetter(*_HEAD_FIELDS)
_values_of_step: Final = attrgetter(*_ROW_FIELDS)
# A sleep's `order` has more than the 64 bits that msgpack allows.
_ORDER_SPLIT: Final = due_key(1, 0)
# Later fields are left out if they are not set, so that older rules write the same bytes.
_HEAD_FIELDS_V4: Final = _HEAD_FIELDS.index("warnings")
_ROW_FIELDS_V4: Final = _ROW_FIELDS.index("inputs")
_ATTEMPTS_FIELDS_V5: Final = Attempts._fields.index("limits")
_ATTEMPTS_FIELDS_V6: Final = Attempts._fields.index("pauses")
_ATTEMPTS_INDEX: Final = _ROW_FIELDS.index("attempts")
_BLANK_STEPS: Final = _values_of_steps(Steps(0))
_BLANK_STEP: Final = _values_of_step(SUPERSEDED)


def head_of(steps: Steps) -> tuple[Any, ...]:
    """The values of *steps*, without the steps themselves."""
    wait = steps.wait and (steps.wait.lists, steps.wait.missing, steps.wait.memory)
    values = without_defaults(_values_of_steps(steps), _BLANK_STEPS, keep=_HEAD_FIELDS_V4)
    return steps.epoch, len(steps.changes), wait, *values


def of_head(head: tuple[Any, ...]) -> Steps:
    """The inverse of `head_of`. The caller must then add each step with `put`."""
    epoch, changes, wait, *values = head
    steps = Steps(epoch)
    steps.changes = [SUPERSEDED] * changes
    steps.wait = wait and Wait(dict(wait[0]), list(wait[1]), wait[2])
    for name, value in zip(_HEAD_FIELDS, values, strict=False):
        setattr(steps, name, dict(value) if isinstance(value, dict) else value)
    if steps.resumable:
        steps.resumable = {name: Resumable(*child) for name, child in steps.resumable.items()}
    return steps


def row_of(step: Step, outcome: StepOutcome | None) -> tuple[Any, ...]:
    """The values of *step*, with this outcome."""
    order = divmod(step.order, _ORDER_SPLIT)
    row = step.name, step.kind, step.status, step.created_ms, outcome, order
    values = _values_of_step(step)
    if step.attempts is not None and not step.attempts.pauses:  # Write them as earlier rules do.
        count = _ATTEMPTS_FIELDS_V6 if step.attempts.limits else _ATTEMPTS_FIELDS_V5
        earlier = values[_ATTEMPTS_INDEX][:count]
        values = (*values[:_ATTEMPTS_INDEX], earlier, *values[_ATTEMPTS_INDEX + 1 :])
    return *row, *without_defaults(values, _BLANK_STEP, keep=_ROW_FIELDS_V4)


def of_row(row: tuple[Any, ...], intern: Callable[[Any], Any] = lambda value: value) -> Step:
    """The inverse of `row_of`."""
    name, kind, status, created_ms, outcome, order, *values = row
    step = Step(name, StepKind(kind), created_ms)
    for field, value in zip(_ROW_FIELDS, values, strict=False):
        setattr(step, field, value)
    step.status, step.order = StepStatus(status), due_key(*order)
    step.code_version = intern(step.code_version)
    if step.attempts is not None:
        attempts = Attempts(*step.attempts)
        step.attempts = attempts._replace(backoff=attempts.backoff and Backoff(*attempts.backoff))
    if outcome is not None:
        result, content_type, *others = outcome
        step.outcome = StepOutcome(result, intern(content_type), *others)
    return step


def put(steps: Steps, step: Step) -> None:
    """Add a loaded step."""
    steps.by_name[step.name] = step
    steps.changes[step.added - 1] = steps.changes[step.changed - 1] = step
    steps.count(step, 1)
