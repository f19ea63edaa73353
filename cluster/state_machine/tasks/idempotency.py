"""Idempotency keys, which are remembered for a day, even if their task is removed earlier.

A submission with a known key and the same body is a duplicate and returns the original task. A
submission with a known key and a different body is refused as a conflict. Keys are never evicted
early. When too many are stored, submissions with new keys are refused (`submissions.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from hashlib import blake2b
from typing import NamedTuple

from quorate.cluster.state_machine.sharded_dict import Table

REMEMBERED_MS = 86_400_000  # How long a key is remembered after the submission, in wall time.
KEYS_MAX = 1_000_000  # The maximum number of keys across all namespaces.
_SLOT_BYTES = 16  # Long enough that no two keys get the same hash.


class Remembered(NamedTuple):
    """An idempotency key, with the id and the body digest of the task that used it."""

    slot: str  # A hash of namespace and key, because `Table` needs evenly distributed ids.
    body: bytes  # A digest of the submission, made by the gateway.
    task_id: str
    until_ms: int  # Wall time at which the key is forgotten.


class Keys:
    """All remembered keys, oldest first."""

    __slots__ = ("_by_slot", "in_order")

    def __init__(self) -> None:
        self._by_slot: Table[Remembered] = Table()
        self.in_order: deque[Remembered] = deque()

    def __len__(self) -> int:
        return len(self.in_order)

    def __iter__(self) -> Iterator[Remembered]:
        return iter(self.in_order)

    def find(self, slot: str) -> Remembered | None:
        """The submission under this key, if it is remembered."""
        return self._by_slot.get(slot)

    def add(self, remembered: Remembered) -> None:
        """Add a key. It must not expire before any key that is already stored."""
        self._by_slot[remembered.slot] = remembered
        self.in_order.append(remembered)

    def forget_due(self, now_ms: int) -> Remembered | None:
        """If the oldest key has expired, remove it and return it."""
        if not self.in_order or self.in_order[0].until_ms > now_ms:
            return None
        forgotten = self.in_order.popleft()
        del self._by_slot[forgotten.slot]
        return forgotten


def slot_of(namespace: str, key: str) -> str:
    """The id under which a key is stored."""
    names = f"{len(namespace)}:{namespace}{key}".encode()
    return blake2b(names, digest_size=_SLOT_BYTES).hexdigest()
