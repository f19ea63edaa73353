"""The dead letters: the failed tasks, in the order in which they failed.

They are counted by type, by queue and by both. This module does not decide which tasks fail or are
retried.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.model import by_sort_key
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered

_Key = tuple[str | None, str | None]  # Queue and type; None means all.


class DeadLetters:
    """All failed tasks, in the order in which they failed."""

    __slots__ = ("_counts", "_tasks")

    def __init__(self) -> None:
        self._tasks: Ordered[Task] = Ordered(by_sort_key)
        self._counts: dict[_Key, int] = {}  # Contains no zeros.

    def __iter__(self) -> Iterator[Task]:
        return iter(self._tasks)

    def __len__(self) -> int:
        return len(self._tasks)

    def add(self, task: Task) -> None:
        """Add a failed task, whose sort key must already be set."""
        self._tasks.add(task)
        self.change_counts(task.spec.queue, task.spec.type, 1)

    def remove(self, task: Task) -> None:
        """Remove a task. Call this before you change its sort key."""
        self._tasks.remove(task)
        self.change_counts(task.spec.queue, task.spec.type, -1)

    def change_counts(self, queue: str, type_: str, change: int) -> None:
        """Count more or fewer dead letters. The counts include those in the archive."""
        keys: list[_Key] = [(None, None), (queue, None), (None, type_), (queue, type_)]
        for key in keys:
            left = self._counts.pop(key, 0) + change
            if left:
                self._counts[key] = left

    def drain(self) -> Iterator[None]:
        """Remove all tasks, a few hundred per step."""
        return self._tasks.drain()

    def count(self, *, queue: str | None = None, type_: str | None = None) -> int:
        """The number of dead letters, optionally of one queue, one type or both."""
        return self._counts.get((queue, type_), 0)

    def by_queue_and_type(self) -> Iterator[tuple[str, str, int]]:
        """Each queue and type that has dead letters, and their number."""
        for (queue, type_), count in self._counts.items():
            if queue is not None and type_ is not None:
                yield queue, type_, count

    def first(self) -> Task | None:
        """The task that failed first."""
        return self._tasks.first

    def after(self, sort_key: int) -> Iterator[Task]:
        """The tasks whose sort key is greater than *sort_key*, oldest first.

        Do not add or remove tasks during the iteration.
        """
        return self._tasks.after(sort_key)

    def before(self, sort_key: int) -> Iterator[Task]:
        """The tasks whose sort key is less than *sort_key*, newest first.

        Do not add or remove tasks during the iteration.
        """
        return self._tasks.before(sort_key)
