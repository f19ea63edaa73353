"""Idempotency keys, which are remembered for a fixed time, even if their task is removed earlier.

A submission with a known key and the same body is a duplicate and returns the original task. A
submission with a known key and a different body is refused as a conflict. Keys are never evicted
early. When too many are stored, submissions with new keys are refused (`idempotency_keys.py`).

Submitters who cannot see each other's queues may use the same key, so a key can have several
records.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator
from hashlib import blake2b
from typing import Any, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.sharded_dict import Table

# How long a key is remembered after the submission, in wall time, unless `SetKeyRetention` has set
# another time.
REMEMBERED_MS = 86_400_000
KEYS_MAX = 1_000_000  # The maximum number of keys in memory.
DELETED_IDS_MAX = 10_000  # They take about 2 MB, which the quota does not count.
_SLOT_BYTES = 16  # Long enough that no two keys get the same hash.


class KeyRecord(NamedTuple):
    """An idempotency key, with the id and the body digest of the task that used it."""

    slot: str  # A hash of the key, because `Table` needs evenly distributed ids.
    body: bytes  # A digest of the submission, made by the gateway.
    task_id: str
    created_ms: int  # Wall time.
    queue: str | None = None  # The task's queue; None before state machine version 4.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> KeyRecord:
        """The inverse of `plain`."""
        slot, body, task_id, until_ms, *queue = values
        return cls(slot, body, task_id, until_ms - REMEMBERED_MS, *queue)

    @property
    def plain(self) -> tuple[Any, ...]:
        """The values to store. As in older releases, the time is that of the default expiry."""
        until_ms = self.created_ms + REMEMBERED_MS
        values: tuple[Any, ...] = (self.slot, self.body, self.task_id, until_ms)
        return values if self.queue is None else (*values, self.queue)


class Keys:
    """All remembered keys, oldest first."""

    __slots__ = ("_by_slot", "_later", "expired_ms", "in_order", "retention_ms")

    def __init__(self) -> None:
        self._by_slot: Table[KeyRecord] = Table()  # The oldest record of each key.
        self._later: dict[str, list[KeyRecord]] = {}  # The others. Few keys have any.
        self.in_order: deque[KeyRecord] = deque()
        self.retention_ms = REMEMBERED_MS  # A change applies to the stored keys as well.
        # Keys that were created up to this time have expired under an earlier retention. The
        # archive may still have them, and a longer retention must not bring them back.
        self.expired_ms = -1

    def __len__(self) -> int:
        return len(self.in_order)

    def __iter__(self) -> Iterator[KeyRecord]:
        return iter(self.in_order)

    def find(self, slot: str) -> list[KeyRecord]:
        """The submissions under this key, oldest first."""
        oldest = self._by_slot.get(slot)
        return [] if oldest is None else [oldest, *self._later.get(slot, [])]

    def add(self, record: KeyRecord) -> None:
        """Add a key. It must not be older than any key that is already stored."""
        if self._by_slot.get(record.slot) is None:
            self._by_slot[record.slot] = record
        else:
            self._later.setdefault(record.slot, []).append(record)
        self.in_order.append(record)

    def set_retention(self, retention_ms: int, now_ms: int) -> None:
        """Change the retention of all keys that have not expired."""
        self.expired_ms = max(self.expired_ms, now_ms - self.retention_ms)
        self.retention_ms = retention_ms

    def expiry_ms(self, created_ms: int) -> int:
        """The wall time at which a key that was created at *created_ms* expires."""
        return created_ms if created_ms <= self.expired_ms else created_ms + self.retention_ms

    def next_ms(self) -> int | None:
        """The wall time at which the oldest key expires."""
        return self.expiry_ms(self.in_order[0].created_ms) if self.in_order else None

    def forget_due(self, now_ms: int) -> KeyRecord | None:
        """If the oldest key has expired, remove it and return it."""
        until_ms = self.next_ms()
        if until_ms is None or until_ms > now_ms:
            return None
        return self.pop_oldest()

    def pop_oldest(self) -> KeyRecord:
        """Remove the oldest key and return it."""
        oldest = self.in_order.popleft()
        later = self._later.get(oldest.slot)
        if later is None:
            del self._by_slot[oldest.slot]
            return oldest
        self._by_slot[oldest.slot] = later.pop(0)
        if not later:
            del self._later[oldest.slot]
        return oldest


class DeletedTasks:
    """When tasks were deleted that had not completed, so that their keys can be refused.

    A task does not know its keys, and those may be archived. So the ids of the newest deletions are
    kept. For older ones only the time is: a key from before it is refused if its task is gone.
    """

    __slots__ = ("by_id", "forgotten_ms")

    def __init__(self) -> None:
        self.by_id: OrderedDict[str, int] = OrderedDict()  # Wall times, the oldest first.
        self.forgotten_ms = -1  # The time of the newest deletion whose id is no longer kept.

    def add(self, task_id: str, now_ms: int) -> None:
        """Record a deletion."""
        self.by_id[task_id] = now_ms
        self.by_id.move_to_end(task_id)
        if len(self.by_id) > DELETED_IDS_MAX:
            _, self.forgotten_ms = self.by_id.popitem(last=False)


def slot_of(key: str) -> str:
    """The id under which a key is stored."""
    names = f"{len(DEFAULT_NAMESPACE)}:{DEFAULT_NAMESPACE}{key}".encode()
    return blake2b(names, digest_size=_SLOT_BYTES).hexdigest()
