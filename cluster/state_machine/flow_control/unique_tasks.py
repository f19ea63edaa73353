"""Unique tasks: submitting a duplicate returns the existing task instead of adding a new one.

Uniqueness is checked only at submission. A later status change, such as a retry, is therefore never
refused because an equal task exists.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple

from quorate.cluster.state_machine.flow_control.records import UniqueAmong
from quorate.cluster.state_machine.model import PROCESSING, SharedKind, Task
from quorate.cluster.state_machine.new_task import Kind, Unique
from quorate.cluster.state_machine.sorted_records import Ordered

# Namespace, queue name ("" if the task is unique across queues), and digest.
UniqueKey = tuple[str, str, bytes]


class Submission(NamedTuple):
    """The latest submission of a task that must be unique for a period (`Unique.period_ms`)."""

    key: UniqueKey
    task_id: str
    created_ms: int  # Wall time.
    until_ms: int  # Wall time at which this record expires.


_by_number = attrgetter("number")


def unique_key(kind: Kind | SharedKind, unique: Unique) -> UniqueKey:
    """The deduplication key. Tasks with the same key count as equal."""
    return kind.namespace, kind.queue if unique.in_queue else "", unique.digest


def _by_end(submission: Submission) -> tuple[int, UniqueKey]:
    return submission.until_ms, submission.key


class UniqueTasks:
    """The index of unique tasks, in which new submissions are checked for duplicates."""

    __slots__ = ("_ends", "recent", "unfinished")

    def __init__(self) -> None:
        # Each inner dict maps task ids to tasks.
        self.unfinished: dict[UniqueKey, dict[str, Task]] = {}
        self.recent: dict[UniqueKey, Submission] = {}
        self._ends: Ordered[Submission] = Ordered(_by_end)

    def __iter__(self) -> Iterator[Submission]:
        """The recent submissions, in the order in which their records expire."""
        return iter(self._ends)

    def find(self, kind: Kind, unique: Unique, now_ms: int) -> str | None:
        """The id of the earlier task that a new task would duplicate, if there is one."""
        key = unique_key(kind, unique)
        since_ms = now_ms - unique.period_ms
        if unique.among is UniqueAmong.RECENT:
            recent = self.recent.get(key)
            if recent is not None and recent.created_ms > since_ms:
                return recent.task_id
        equal = [
            task
            for task in self.unfinished.get(key, {}).values()
            if not (unique.among is UniqueAmong.RECENT and task.created.wall_ms <= since_ms)
            and not (unique.among is UniqueAmong.WAITING and task.status is PROCESSING)
        ]
        return max(equal, key=_by_number).id if equal else None

    def opened(self, task: Task, unique: Unique) -> None:
        """Record that a unique task was submitted or is retried."""
        self.unfinished.setdefault(unique_key(task.kind, unique), {})[task.id] = task

    def ended(self, task: Task, unique: Unique) -> None:
        """Record that a unique task has ended."""
        key = unique_key(task.kind, unique)
        tasks = self.unfinished[key]
        del tasks[task.id]
        if not tasks:
            del self.unfinished[key]

    def remember(self, submission: Submission) -> None:
        """Store *submission*, so that its duplicates are detected until it expires."""
        former = self.recent.get(submission.key)
        if former is not None:
            self._ends.remove(former)
        self.recent[submission.key] = submission
        self._ends.add(submission)

    def next_ms(self) -> int | None:
        """The wall time at which the next submission record expires."""
        first = self._ends.first
        return None if first is None else first.until_ms

    def forget_due(self, now_ms: int) -> bool:
        """Remove one expired submission record. Return False if none has expired."""
        first = self._ends.first
        if first is None or first.until_ms > now_ms:
            return False
        self._ends.remove(first)
        del self.recent[first.key]
        return True
