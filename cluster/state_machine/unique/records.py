"""The index of unique tasks. `unique/duplicates.py` decides which of them a submission duplicates.

Uniqueness is checked only at submission. A later status change, such as a retry, is therefore never
refused because an equal task exists.

Tasks with the same `UniqueKey` are told apart by their *scope*. The scope is not part of the
digest, so digests are the same in all releases.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from quorate.base.values.new_task import NewTask, TaskSpec, Unique
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, tenant_of
from quorate.cluster.state_machine.sorted_records import Ordered

# Queue name ("" for a `unique_key`) and digest.
UniqueKey = tuple[str, bytes]


class RecentSubmission(NamedTuple):
    """The latest submission of a task that must be unique for a period (`Unique.period_ms`)."""

    key: UniqueKey
    task_id: str
    created_ms: int  # Wall time.
    until_ms: int  # Wall time at which this record expires.
    scope: str | None = None  # None if the record was made before state machine version 4.

    @property
    def plain(self) -> tuple[Any, ...]:
        """The values to store. Older releases can read them if there is no scope."""
        return self[:-1] if self.scope is None else self

    def is_of(self, task: Task) -> bool:
        """Whether this is the submission of *task*. A later task may have reused the id."""
        return self.task_id == task.id and self.created_ms == task.created.wall_ms


def unique_key(spec: TaskSpec | SharedSpec, unique: Unique) -> UniqueKey:
    """The deduplication key. Only tasks with the same key can count as equal."""
    return spec.queue if unique.in_queue else "", unique.digest


def scope_of(spec: TaskSpec | SharedSpec, unique: Unique) -> str:
    """The scope of a period: the tenant ("" for none), or the queue for an older `unique_key`."""
    return (spec.tenant or "") if unique.in_queue else spec.queue


def unfinished_scope(task: Task | NewTask, unique: Unique) -> str:
    """The scope of an unfinished task: its tenant, and for a `unique_key` also its queue."""
    if unique.in_queue:
        return task.spec.tenant or ""
    return f"{task.spec.queue} {tenant_of(task) or ''}"  # No queue has a space in its name.


def _by_end(submission: RecentSubmission) -> tuple[int, UniqueKey, bool, str]:
    return submission.until_ms, submission.key, submission.scope is None, submission.scope or ""


class UniqueTasks:
    """The unfinished unique tasks and the recent submissions, by key and scope."""

    __slots__ = ("expiring", "recent", "unfinished")

    def __init__(self) -> None:
        # No inner dict is empty. `unfinished` is indexed by key, scope and task id. `recent` is
        # indexed by key and scope, and has the same records as `expiring`.
        self.unfinished: dict[UniqueKey, dict[str, dict[str, Task]]] = {}
        self.recent: dict[UniqueKey, dict[str | None, RecentSubmission]] = {}
        self.expiring: Ordered[RecentSubmission] = Ordered(_by_end)

    def __len__(self) -> int:
        """The number of recent submissions."""
        return len(self.expiring)

    def __iter__(self) -> Iterator[RecentSubmission]:
        """The recent submissions, in the order in which their records expire."""
        return iter(self.expiring)

    def opened(self, task: Task) -> None:
        """Record that a task was submitted or is retried, if it is unique."""
        if task.extras is None or (unique := task.extras.unique) is None:
            return
        by_scope = self.unfinished.setdefault(unique_key(task.spec, unique), {})
        by_scope.setdefault(unfinished_scope(task, unique), {})[task.id] = task

    def ended(self, task: Task) -> None:
        """Record that a task has ended, if it is unique."""
        if task.extras is None or (unique := task.extras.unique) is None:
            return
        key, scope = unique_key(task.spec, unique), unfinished_scope(task, unique)
        by_scope = self.unfinished[key]
        del by_scope[scope][task.id]
        if not by_scope[scope]:
            del by_scope[scope]
        if not by_scope:
            del self.unfinished[key]

    def find(self, key: UniqueKey, scope: str | None) -> RecentSubmission | None:
        """The recent submission with this key and scope."""
        by_scope = self.recent.get(key)
        return None if by_scope is None else by_scope.get(scope)

    def remember(self, submission: RecentSubmission) -> None:
        """Store *submission*, so that its duplicates are detected until it expires."""
        former = self.find(submission.key, submission.scope)
        if former is not None:
            self.expiring.remove(former)
        self.recent.setdefault(submission.key, {})[submission.scope] = submission
        self.expiring.add(submission)

    def forget(self, submission: RecentSubmission) -> None:
        """Remove a submission record."""
        self.expiring.remove(submission)
        by_scope = self.recent[submission.key]
        del by_scope[submission.scope]
        if not by_scope:
            del self.recent[submission.key]
