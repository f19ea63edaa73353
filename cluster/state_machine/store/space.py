"""The store's share of memory and disk: how it is counted, and what is refused and evicted.

Evictable values count like ended tasks, and all others like the steps of unfinished ones. So a
handler can still write when waiting tasks have filled the cluster.
"""

from __future__ import annotations

from quorate.base.values import payloads
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import is_dead_letter
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store import receipts
from quorate.cluster.state_machine.store.commands import PutKey, Write
from quorate.cluster.state_machine.store.records import BUCKET_BYTES, Item, Store, key_bytes


def add(state: State, item: Item) -> None:
    """Add an item to the store and to the quotas."""
    state.bytes_used += state.of(Store).add(item)
    _count(state, item, 1)


def remove(state: State, item: Item) -> None:
    """Remove an item from the store and from the quotas."""
    state.bytes_used -= state.of(Store).remove(item)
    _count(state, item, -1)


def refuse_receipt(state: State, command: Write) -> Refused | None:
    """A refusal unless there is space for a write that changes no key."""
    return quota.refuse_steps(state, receipts.need_of(command), 0, "the write needs")


def refuse_value(state: State, command: PutKey, old: Item | None) -> Refused | None:
    """A refusal unless there is space for the value in place of *old*."""
    memory = key_bytes(command.key) + sizes.new_blob_bytes(command.payload, state.machine_version)
    stored = payloads.new_stored_size(command.payload)
    if old is not None and not old.is_evictable:
        memory -= old.memory_bytes
        stored -= payloads.stored_size(old.payload)
    if not state.of(Store).count(command.bucket):
        memory += BUCKET_BYTES
    if not command.is_evictable and (refused := _refuse_kept(state, memory, stored)):
        return refused
    return quota.refuse_steps(state, memory + receipts.need_of(command), stored, "the value needs")


def next_evicted(state: State) -> Item | None:
    """The oldest evictable value, if space is short and a value should go before an ended task.

    Values go first if they take more space than the ended tasks that may be evicted.
    """
    store = state.of(Store)
    oldest, evictable = store.eviction_order.first, store.evictable
    if oldest is None:
        return None
    if quota.is_memory_short(state):
        size, total = evictable.memory, state.bytes_ended - state.protected.memory
    elif quota.is_disk_short(state):
        size = disk_quota.need_of(evictable.memory, evictable.stored)
        total = disk_quota.used(state) - disk_quota.unended(state) - disk_quota.protected(state)
    else:
        return None
    if 2 * size > total:  # `total` includes the values.
        return oldest
    if quota.is_archive_too_large(state) or disk_quota.evicted_archive(state) is not None:
        return None
    task = quota.next_evicted(state)
    return oldest if task is None or is_dead_letter(task) else None


def _refuse_kept(state: State, memory: int, stored: int) -> Refused | None:
    """Values that may stay for ever get half of each quota, so that tasks can always run."""
    store, on_disk = state.of(Store), disk_quota.need_of
    kept = store.kept.memory + BUCKET_BYTES * len(store.buckets)
    for need, used, limit, setting in (
        (memory, kept, state.memory_bytes_max, "memory_bytes_max"),
        (
            on_disk(memory, stored),
            on_disk(kept, store.kept.stored),
            state.disk.capacity,
            "disk_bytes_max",
        ),
    ):
        left = max(0, limit // 2 - used)
        if need > left:
            return Refused(
                Refusal.CLUSTER_FULL,
                f"the value needs {need:,} bytes, and {left:,} are left of the {limit // 2:,} that "
                f"the store may keep ({setting}): delete keys, or make them evictable",
            )
    return None


def _count(state: State, item: Item, sign: int) -> None:
    stored = sign * payloads.stored_size(item.payload)
    state.disk.bytes_used += stored
    if item.is_evictable:
        state.bytes_ended += sign * item.memory_bytes
        state.disk.bytes_ended += stored
