"""The part of a `TaskFilter` that selects tasks by their errors.

Bulk actions use it, so a change to what matches, or to what that costs, needs new rules.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.base.values.rule_versions import (
    INNERMOST_ERRORS_FROM,
)
from quorate.cluster.state_machine.model import BLOCKED, FAILED
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.error_groups import (
    ANY_STEP,
    CAUSE_FACTOR,
    NO_VARIANT,
    STEP,
    Cause,
    cause_of,
    innermost,
)
from quorate.cluster.state_machine.records.error_patterns import (
    PATTERN_WORK,
    first_line,
    surcharge_of_pattern,
)
from quorate.cluster.state_machine.records.steps import StepOutcome
from quorate.cluster.state_machine.records.tasks import Task

_CAUSE_WORK: Final = CAUSE_FACTOR * PATTERN_WORK
_STEPS_MAX: Final = 100  # Further retrying steps of a task are not compared.


class Checked(NamedTuple):
    """Whether a task matches, and what it cost to find out: see `SearchStep`."""

    matches: bool
    work: int
    surcharge: int


class ErrorFilter(NamedTuple):
    """A group and a variant, as `/tasks/errors` shows them. None matches any."""

    group: str | None = None
    variant: str | None = None  # A `Cause.variant`, or a `Cause.in_any_step`.

    @classmethod
    def of(cls, text: str | None, variant: str | None) -> ErrorFilter:
        """The filter for what a user gives. *text* is a group, or a whole error message."""
        if text is None:
            has_step = variant is None or variant.startswith((STEP, ANY_STEP))
            return cls(None, variant if has_step else f"{ANY_STEP}{variant}")
        line, cause = first_line(text), cause_of(text)
        if variant is not None or line == cause.group:
            return cls(cause.group, variant)
        # The error of a workflow stands for its own step, and the error inside it for all steps.
        return cls(cause.group, cause.in_any_step if innermost(line) == line else cause.variant)

    @property
    def since(self) -> int:
        """The first version of the rules in which an action can have this filter."""
        return INNERMOST_ERRORS_FROM

    @property
    def code(self) -> str | None:
        """The variant without "any step". None if it is unset, or names a step."""
        if self.variant is None or self.variant.startswith(STEP):
            return None
        return self.variant.removeprefix(ANY_STEP)

    def accepts(self, cause: Cause) -> bool:
        """Whether errors with this *cause* match."""
        has_variant = self.variant is None or self.variant in (cause.variant, cause.in_any_step)
        return has_variant and self.group in (None, cause.group)

    def check(self, task: Task) -> Checked:
        """Compare the task's error. It has those of its retrying and paused steps too."""
        run = task.run
        if run is None:
            return Checked(matches=False, work=_CAUSE_WORK, surcharge=0)
        errors = [run.error] if has_error(task) else []
        surcharge = CAUSE_FACTOR * surcharge_of_pattern(task)
        if task.status is BLOCKED and run.steps is not None:
            retrying = run.steps.retrying_steps()[:_STEPS_MAX]
            errors += [(step.outcome or StepOutcome()).error for step in retrying]
            surcharge += len(run.steps.by_name) + _CAUSE_WORK * len(retrying)
        if run.steps is not None and not task.status.is_final:
            paused = pauses.errors_of(task)[:_STEPS_MAX]
            errors += paused
            surcharge += _CAUSE_WORK * len(paused)
        return Checked(any(map(self.accepts, map(cause_of, errors))), _CAUSE_WORK, surcharge)

    def literals(self) -> list[str]:
        """Texts that a matching error contains."""
        return literals_of(self.group, self.code)


def has_error(task: Task) -> bool:
    """A failed task counts even if it has no message."""
    return task.run is not None and (task.run.error is not None or task.status is FAILED)


def literals_of(group: str | None, code: str | None) -> list[str]:
    parts = [] if code is None or code == NO_VARIANT else code.split(" ", 1)
    return [part for part in (*parts, max((group or "").split("…"), key=len)) if part]
