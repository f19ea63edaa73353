"""What a resume by filters does with a task that matches. The operation and its preview share this.

It changes nothing.
"""

from __future__ import annotations

from typing import Literal

from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import child_retries, compensations, retries
from quorate.cluster.state_machine.tasks.child_retries import Obstacle, Path, Relatives
from quorate.cluster.state_machine.tasks.commands import Retry

LeftOut = Literal[
    "compensated",
    "skipped",  # A resume by its id would be refused, for example for a child.
    "unselected",  # It is not among those that `from_step` and the group select.
    "reached",  # The resume of an ancestor takes care of it.
]


def plan(
    state: State, relatives: Relatives, task: Task, retry: Retry, group: str | None
) -> Path | LeftOut:
    """Decide about *task*, which *retry* names. A *group* counts only with a step."""
    has_compensated = compensations.has_compensated(task)
    if retry.from_step is None and has_compensated:
        return "compensated"
    if retry.from_step is not None and not (
        has_compensated and group in (None, compensations.group_of(task))
    ):
        return "unselected"
    path = retries.check(state, relatives, task, retry)
    if not isinstance(path, Refused):
        return path
    found = child_retries.plan(state, relatives, task, retry.visible, may_be_alone=False)
    is_reached = isinstance(found, Obstacle) and found.is_resumed and retry.from_step is None
    return "reached" if is_reached else "skipped"
