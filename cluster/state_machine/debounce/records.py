"""What the cluster remembers of each debounced key. `debounce/debouncing.py` has the rules.

A record has no task data. It contains only a digest of the tenant and of the caller's key.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from quorate.base.values.constants import DEBOUNCE_TAIL
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.cluster.state_machine.model import COMPLETED, FAILED
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered

# How long a record outlasts its task. This is cluster time, because late deliveries are most likely
# after an outage. A task can be retried only while its record shows that it is the newest.
REMEMBERED_MS: Final = 3_600_000
DEAD_REMEMBERED_MS: Final = 14 * 86_400_000

Slot = tuple[str, str]  # Identifies a debounced key: its queue and its ordering key.


class Rank(NamedTuple):
    """What decides which of two submissions is newer."""

    version: int | None
    made_us: int  # Calendar time.
    submission_id: str
    seen_us: int = 0  # The latest time of a submission with this version, even a dropped one.
    is_abandoned: bool = False  # Whether its task was cancelled, expired or was removed unfinished.


class DebounceKey(NamedTuple):
    """The newest submission of a key, and the task that has its data."""

    slot: Slot
    rank: Rank
    task_id: str
    task_number: int  # A later task may reuse the id.
    last_alias: str = ""  # The highest submission id that has the key's tail: see `tail_of`.
    until_ms: int | None = None  # When the record expires. None while the task is unfinished.
    first_alias: str = ""  # The first `last_alias` since the task was added.
    replaced_arrival: int = 0  # `State.newest_arrival` when the task last got new data.


def slot_of(task: Task | NewTask) -> Slot:
    """The value that is equal for the tasks of one debounced key."""
    return task.spec.queue, (task.extras or NO_EXTRAS).key or ""


def tail_of(text: str) -> str:
    """The last digits of a key or an id. An outbox gives a submission an id with its key's tail."""
    return text[-DEBOUNCE_TAIL:]


def _by_end(record: DebounceKey) -> tuple[int | None, int]:
    return record.until_ms, record.task_number


def _by_task(record: DebounceKey) -> int:
    return record.task_number


class DebounceKeys:
    """The records of all debounced keys. `expiring` has exactly those with an `until_ms`."""

    __slots__ = ("_all", "_by_tail", "expiring")

    def __init__(self) -> None:
        self._by_tail: dict[str, dict[Slot, DebounceKey]] = {}
        self._all: Ordered[DebounceKey] = Ordered(_by_task)
        self.expiring: Ordered[DebounceKey] = Ordered(_by_end)

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[DebounceKey]:
        """The records in the order of their tasks, which is the same on all nodes."""
        return iter(self._all)

    def with_tail_of(self, text: str) -> dict[Slot, DebounceKey]:
        """The records whose keys have the tail of *text*."""
        return self._by_tail.get(tail_of(text), {})

    def find(self, slot: Slot) -> DebounceKey | None:
        """The record of a key."""
        return self.with_tail_of(slot[1]).get(slot)

    def of_newest(self, task: Task) -> DebounceKey | None:
        """The record of the key of *task*, if the key is debounced and has no newer task."""
        if task.extras is None or task.extras.debounce is None:
            return None
        record = self.find(slot_of(task))
        return record if record is not None and record.task_number == task.number else None

    def is_replaced_after(self, task: Task, arrival: int) -> bool:
        """Whether *task* is the newest of its key, and its data was replaced after *arrival*."""
        record = self.of_newest(task)
        return record is not None and record.replaced_arrival > arrival

    def may_be_outdated(self, task: Task) -> bool:
        """Whether a retry of *task* could run old data after newer data."""
        is_debounced = task.extras is not None and task.extras.debounce is not None
        return is_debounced and self.of_newest(task) is None

    def put(self, record: DebounceKey) -> None:
        """Add a record, or replace that of the same key."""
        former = self.find(record.slot)
        if former is not None:
            self.remove(former)
        self._by_tail.setdefault(tail_of(record.slot[1]), {})[record.slot] = record
        self._all.add(record)
        if record.until_ms is not None:
            self.expiring.add(record)

    def remove(self, record: DebounceKey) -> None:
        """Forget a key."""
        tail = tail_of(record.slot[1])
        del self._by_tail[tail][record.slot]
        if not self._by_tail[tail]:
            del self._by_tail[tail]
        self._all.remove(record)
        if record.until_ms is not None:
            self.expiring.remove(record)

    def opened(self, task: Task) -> None:
        """Keep the record of a debounced task that is retried."""
        self._keep_until(task, None)

    def ended(self, task: Task, now_ms: int) -> None:
        """Let the record of a debounced task expire."""
        kept_ms = DEAD_REMEMBERED_MS if task.status is FAILED else REMEMBERED_MS
        self._keep_until(task, now_ms + kept_ms)

    def _keep_until(self, task: Task, until_ms: int | None) -> None:
        record = self.of_newest(task)
        if record is not None:
            is_abandoned = until_ms is not None and task.status not in (COMPLETED, FAILED)
            rank = record.rank._replace(is_abandoned=is_abandoned)
            self.put(record._replace(rank=rank, until_ms=until_ms))
