"""The nodes' disk quotas, and the size of the *bodies* (large values) that tasks keep on disk.

These counts only decide what is refused and evicted. No file is deleted because of them. A body
that several tasks refer to counts with each, except in a `SharedOutcome`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.base.values import payloads
from quorate.cluster.state_machine.model import FINAL, KeptException, by_sort_key
from quorate.cluster.state_machine.records.protected import Protected
from quorate.cluster.state_machine.records.sizes import UNBOUNDED_BYTES
from quorate.cluster.state_machine.records.steps import SharedOutcome, Step, StepOutcome, Steps
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter
from quorate.cluster.state_machine.sorted_records import Ordered

# The part of a quota that is kept free for the log, and for bodies that were removed since the last
# snapshot. It is half of the quota at most.
RESERVED_BYTES: Final = 512 << 20


HistoryKey = tuple[bool, str]  # Whether the history is that of dead letters, and its queue.


class History:
    """A queue's ended tasks with stored bodies that may be evicted.

    Before `PROTECTED_FROM`, its dead letters are a second history.
    """

    __slots__ = ("count", "key", "size", "tasks")

    def __init__(self, key: HistoryKey) -> None:
        self.key = key
        self.tasks: Ordered[Task] = Ordered(by_sort_key)  # In the order in which they ended.
        self.count = 0
        self.size = 0  # The bytes of their stored bodies.


class DiskUse:
    """The disk quotas and their use. Only `quotas` is stored in snapshots; the rest is derived."""

    __slots__ = (
        "bytes_ended",
        "bytes_used",
        "capacity",
        "histories",
        "history_bytes",
        "history_tasks",
        "protected",
        "quotas",
        "ranking",
    )

    def __init__(self, protected: Protected) -> None:
        self.protected = protected
        self.quotas: dict[str, int] = {}  # Each member's `disk_bytes_max`.
        self.capacity = UNBOUNDED_BYTES  # The part of the smallest quota that tasks may take.
        self.bytes_used = 0  # The size of all stored bodies.
        self.bytes_ended = 0  # The part of `bytes_used` that ended tasks take.
        self.histories: dict[HistoryKey, History] = {}
        self.ranking: Ordered[History] = Ordered(rank_of)  # All histories, in order of eviction.
        self.history_bytes = 0  # The sum of their `size`.
        self.history_tasks = 0  # The sum of their `count`.

    def set_quota(self, node: str, bytes_max: int | None) -> None:
        """Record a member's quota, or remove it."""
        if bytes_max is None:
            del self.quotas[node]
        else:
            self.quotas[node] = bytes_max
        self.capacity = capacity_of(min(self.quotas.values())) if self.quotas else UNBOUNDED_BYTES

    def count_task(self, task: Task, sign: int) -> None:
        """Count a task that is loaded (1) or removed (-1)."""
        # A shortcut, also in `count_ended`: while nothing is stored, no counted task has a body.
        size = task_bytes(task) if sign > 0 or self.bytes_used else 0
        if size:
            self.bytes_used += sign * size
            if task.status in FINAL:
                self._count_history(task, size, sign)

    def count_ended(self, task: Task, sign: int) -> None:
        """Count a task that has ended (1), or that is about to be retried (-1)."""
        size = task_bytes(task) if self.bytes_used else 0
        if size:
            self._count_history(task, size, sign)

    def count_step(self, task: Task, steps: Steps, step: Step, sign: int) -> None:
        """Count a step that *task* gains (1) or loses (-1), even after its end."""
        size = step_bytes(step)
        if size:
            self.count_task(task, -1)
            steps.stored += sign * size
            self.count_task(task, 1)

    def count_shared(self, shared: SharedOutcome, sign: int) -> None:
        """Add (1) or subtract (-1) an outcome that several tasks have."""
        size = sign * outcome_bytes(shared.outcome)
        self.bytes_used += size
        if not shared.unfinished:
            self.bytes_ended += size

    def drain(self) -> Iterator[None]:
        """Drop the references to tasks, a few hundred per step."""
        for history in self.histories.values():
            yield from history.tasks.drain()

    def _count_history(self, task: Task, size: int, sign: int) -> None:
        self.bytes_ended += sign * size
        space = self.protected.space_of(task)
        if space is not None:
            space.stored += sign * size
            return
        key = history_key(task)
        history = self.histories.get(key)
        if history is None:
            history = self.histories[key] = History(key)
        else:
            self.ranking.remove(history)
        if sign > 0:
            history.tasks.add(task)
        else:
            history.tasks.remove(task)
        history.count += sign
        history.size += sign * size
        self.history_tasks += sign
        self.history_bytes += sign * size
        if history.count:
            self.ranking.add(history)
        else:
            del self.histories[key]


def capacity_of(bytes_max: int) -> int:
    """How much of a quota tasks may take. A third of a node's body files may be unused space."""
    return (bytes_max - min(RESERVED_BYTES, bytes_max // 2)) * 2 // 3


def history_key(task: Task) -> HistoryKey:
    """The history to which an ended task belongs."""
    return is_dead_letter(task), task.spec.queue


def rank_of(history: History) -> tuple[bool, int, str]:
    """The order of eviction: the largest history first, and dead letters last."""
    is_dead, queue = history.key
    return is_dead, -history.size, queue


def task_bytes(task: Task) -> int:
    """The size of a task's stored bodies."""
    size = payloads.stored_size(task.payload)
    run = task.run
    if run is None:
        return size
    size += payloads.stored_size(run.result)
    if run.progress is not None:
        size += payloads.stored_size(run.progress)
    if run.exceptions:
        size += exceptions_bytes(run.exceptions)
    if run.output is not None or run.logs is not None:
        size += stream_bytes(run.output) + stream_bytes(run.logs)
    return size if run.steps is None else size + run.steps.stored


def exceptions_bytes(exceptions: tuple[KeptException, ...]) -> int:
    """The stored size of the exceptions of failed attempts."""
    return sum([payloads.stored_size(description) for _, _, description, _ in exceptions])


def stream_bytes(stream: Stream | None) -> int:
    """The stored size of a task's output or logs."""
    return 0 if stream is None else stream.stored


def step_bytes(step: Step) -> int:
    """The stored size of a step's outcome; 0 if the outcome is shared."""
    return 0 if step.outcome is None or step.shared else outcome_bytes(step.outcome)


def outcome_bytes(outcome: StepOutcome) -> int:
    """The stored size of a step's result and exception."""
    return payloads.stored_size(outcome.result) + payloads.stored_size(outcome.exception)
