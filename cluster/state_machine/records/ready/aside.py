"""The pending tasks that have *stepped aside*, so that the tasks behind them go on.

The scheduler does not see them. This module is only an index: `scheduling/stepping_aside.py` has
the rules.
"""

from __future__ import annotations

from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered

# The queue, type and required tags, and the shunned tail and the workers in `TaskRun.aside`.
LineKey = tuple[str, str, tuple[str, ...], str, tuple[int, ...]]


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
        """Remove a task, and clear its `TaskRun.aside`."""
        key = _key(task)
        self.lines[key].remove(task)
        if self.lines[key].first is None:
            del self.lines[key]
        assert task.run is not None, "a task that has stepped aside must have a Run record"
        task.run.aside = None

    def firsts(self) -> list[Task]:
        """The first task of each line, in order."""
        return sorted([next(iter(line)) for line in self.lines.values()], key=order_of)

    def line_of(self, task: Task) -> Ordered[Task]:
        """The line that has *task*."""
        return self.lines[_key(task)]


def reason_of(task: Task) -> tuple[str, tuple[int, ...], int]:
    """The `TaskRun.aside` of a task that has stepped aside."""
    assert task.run is not None, "a task that has stepped aside must have a Run record"
    assert task.run.aside is not None, "the task must have stepped aside"
    return task.run.aside


def order_of(task: Task) -> tuple[int, int]:
    """Sorts the tasks by their places, but those that wait for space by their workflows first."""
    return reason_of(task)[2], task.sort_key


def _key(task: Task) -> LineKey:
    tail, rejected_by, _ = reason_of(task)
    return task.spec.queue, task.spec.type, task.spec.requires, tail, rejected_by
