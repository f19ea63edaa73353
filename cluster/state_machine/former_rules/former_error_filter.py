"""How bulk actions have selected tasks by their errors, before `records/error_filters.py`."""

from __future__ import annotations

from typing import NamedTuple

from quorate.base.values.rule_versions import FILTERS_FROM, FORWARD_RESUME_FROM, INCIDENTS_FROM
from quorate.cluster.state_machine.records.error_filters import Checked, has_error, literals_of
from quorate.cluster.state_machine.records.error_groups import CAUSE_FACTOR, classify
from quorate.cluster.state_machine.records.error_patterns import (
    PATTERN_WORK,
    first_line,
    pattern_of,
    surcharge_of_pattern,
)
from quorate.cluster.state_machine.records.tasks import Task


class FormerErrorFilter(NamedTuple):
    """The filter of actions before `INNERMOST_ERRORS_FROM`. Old logs and snapshots have it.

    It classifies the whole first line, so a workflow is in another group than its step's error.
    """

    pattern: str | None = None
    group: str | None = None
    code: str | None = None
    step: str | None = None

    @property
    def since(self) -> int:
        """As in `ErrorFilter`."""
        if self.step is not None:
            return FORWARD_RESUME_FROM
        return FILTERS_FROM if self.group is None and self.code is None else INCIDENTS_FROM

    def check(self, task: Task) -> Checked:
        """Compare the task's error."""
        error = None if task.run is None else task.run.error
        matches, factor = True, 0
        if self.pattern is not None:
            matches, factor = error is not None and pattern_of(error) == self.pattern, 1
        group, code, step = classify(first_line(error))
        if matches and (self.group is not None or self.code is not None):
            matches = has_error(task) and self.group in (None, group) and self.code in (None, code)
            factor += CAUSE_FACTOR
        matches = matches and self.step in (None, step)
        return Checked(matches, factor * PATTERN_WORK, factor * surcharge_of_pattern(task))

    def literals(self) -> list[str]:
        """As in `ErrorFilter`."""
        return literals_of(self.pattern, None) + literals_of(self.group, self.code)
