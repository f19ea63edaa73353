"""The pending tasks that have *stepped aside*, so that the tasks behind them go on.

The scheduler does not see them. This module is only an index, and changes no task:
`scheduling/stepping_aside.py` has the rules.
"""

from __future__ import annotations

from typing import NamedTuple

from quorate.cluster.state_machine.records.tasks import AsideReason, Task
from quorate.cluster.state_machine.sorted_records import Ordered


class LineKey(NamedTuple):
    """What the tasks of a line have in common. The last two fields are from `AsideReason`."""

    queue: str
    type: str
    requires: tuple[str, ...]
    shunned_tail: str
    unstarted_by: tuple[int, ...]


class Aside:
    """Lines of tasks that wait for the same workers."""

    __slots__ = ("lines",)

    def __init__(self) -> None:
        self.lines: dict[LineKey, Ordered[Task]] = {}

    def add(self, task: Task) -> None:
        """Add a task whose `TaskRun.aside` is set."""
        key = _key(task)
        if key not in self.lines:
            self.lines[key] = Ordered(order_of)
        self.lines[key].add(task)

    def remove(self, task: Task) -> None:
        """Remove a task whose `TaskRun.aside` is still as it was when the task was added."""
        key = _key(task)
        self.lines[key].remove(task)
        if self.lines[key].first is None:
            del self.lines[key]

    def firsts(self) -> list[Task]:
        """The first task of each line, in order."""
        return sorted([next(iter(line)) for line in self.lines.values()], key=order_of)

    def line_of(self, task: Task) -> Ordered[Task]:
        """The line that has *task*."""
        return self.lines[_key(task)]


def reason_of(task: Task) -> AsideReason:
    """The `TaskRun.aside` of a task that has stepped aside."""
    assert task.run is not None, "a task that has stepped aside must have a `TaskRun`"
    assert task.run.aside is not None, "the task must have stepped aside"
    return task.run.aside


def order_of(task: Task) -> tuple[int, int]:
    """The sort key: tasks that shun a worker, then those that wait for space, by workflow."""
    return reason_of(task).workflow_number, task.sort_key


def _key(task: Task) -> LineKey:
    spec, reason = task.spec, reason_of(task)
    return LineKey(spec.queue, spec.type, spec.requires, reason.shunned_tail, reason.unstarted_by)
