"""Everything that changes a key: puts, deletions, expiry and eviction.

A write that changes nothing returns `MISSING`, unless there is no space even for its receipt. The
store's events have the bucket in their field `queue`, and the key in their field `error`.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import Final

from quorate.base.values.payloads import JSON, MSGPACK
from quorate.base.values.rule_versions import STORE_FROM
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.registry import SUBMISSION, UPKEEP, handles
from quorate.cluster.state_machine.scope import of_bucket
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store import receipts, space
from quorate.cluster.state_machine.store.commands import ClearBucket, DeleteKey, PutKey
from quorate.cluster.state_machine.store.records import MISSING, Item, Receipt, Store, version_of

_FORMATS: Final = MappingProxyType({JSON: JSON, MSGPACK: MSGPACK})  # Items share these strings.


@handles(
    PutKey, code=50, since=STORE_FROM, traffic=SUBMISSION, scope=of_bucket, describe=all_fields
)
def put_key(state: State, command: PutKey) -> Receipt | Refused:
    """Store a value, if its condition holds."""
    return receipts.once(state, command, _put)


@handles(DeleteKey, code=51, since=STORE_FROM, traffic=UPKEEP, scope=of_bucket, describe=all_fields)
def delete_key(state: State, command: DeleteKey) -> Receipt | Refused:
    """Delete a key, if its condition holds. That works in a full cluster too."""
    return receipts.once(state, command, _delete)


@handles(
    ClearBucket, code=52, since=STORE_FROM, traffic=UPKEEP, scope=of_bucket, describe=all_fields
)
def clear_bucket(state: State, command: ClearBucket) -> Receipt | Refused:
    """Delete some keys of a bucket. The reply says how many are left."""
    return receipts.once(state, command, _clear)


def next_expiry_ms(state: State) -> int | None:
    """The wall time at which the next key expires."""
    first = state.of(Store).expiring.first
    return None if first is None else first.expires_ms


def expire(state: State) -> bool:
    """Remove a key whose lifetime is over. Until then, it exists for readers and writers alike."""
    first = state.of(Store).expiring.first
    if first is None or (first.expires_ms or 0) > state.now.wall_ms:
        return False
    _remove(state, first, "key_expired")
    return True


def next_eviction_ms(state: State) -> int | None:
    """The current cluster time, if the last entry has not evicted enough values."""
    return None if space.next_evicted(state) is None else state.now.cluster_ms


def evict(state: State) -> bool:
    """Remove a value because the memory or the disk is nearly full."""
    item = space.next_evicted(state)
    if item is not None:
        _remove(state, item, "key_evicted")
    return item is not None


def _put(state: State, command: PutKey) -> int | Refused:
    old = state.of(Store).find(command.bucket, command.key)
    if not _may_replace(command, old):
        return space.refuse_receipt(state, command) or MISSING
    if refused := space.refuse_value(state, command, old):
        return refused
    if old is not None:
        space.remove(state, old)
    item = Item(
        command.bucket,
        command.key,
        state.store(command.payload),
        _FORMATS.get(command.content_type, command.content_type),
        _next_version(state),
        None if command.ttl_ms is None else state.now.wall_ms + command.ttl_ms,
        command.is_evictable,
        command.is_final,
    )
    space.add(state, item)
    state.emit_cluster_event("key_stored", queue=item.bucket, detail=item.key)
    return item.version


def _may_replace(command: PutKey, old: Item | None) -> bool:
    if command.if_version is not None:
        return command.if_version == version_of(old)
    return old is None or not old.is_final


def _next_version(state: State) -> int:
    """Versions share the counter of lease tokens, which never repeats: see `new_cluster.py`."""
    state.newest_token += 1
    return state.newest_token


def _delete(state: State, command: DeleteKey) -> int | Refused:
    item = state.of(Store).find(command.bucket, command.key)
    if item is None or command.if_version not in (None, item.version):
        return space.refuse_receipt(state, command) or MISSING
    _remove(state, item, "key_deleted")
    return item.version


def _clear(state: State, command: ClearBucket) -> int | Refused:
    bucket = state.of(Store).buckets.get(command.bucket)
    if bucket is None or not state.units_left:
        return space.refuse_receipt(state, command) or MISSING
    while state.units_left and bucket.items.first is not None:
        state.units_left -= 1
        _remove(state, bucket.items.first, "key_deleted")
    return MISSING


def _remove(state: State, item: Item, kind: str) -> None:
    space.remove(state, item)
    state.emit_cluster_event(kind, queue=item.bucket, detail=item.key)
