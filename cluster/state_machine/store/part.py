"""The store as a part of the state."""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter

from quorate.base.values import payloads
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store import receipts, writes
from quorate.cluster.state_machine.store.records import (
    Item,
    Receipt,
    Store,
)

_row_of = attrgetter(
    "bucket", "key", "payload", "content_type", "version", "expires_ms", "is_evictable", "is_final"
)


def _dump_items(state: State) -> Contents:
    return batches(map(_row_of, state.of(Store)), lambda row: payloads.size_of(row[2]))


def _load_items(loading: Loading, *rows: Row) -> None:
    store = loading.state.of(Store)
    for row in rows:
        item = Item(*row)
        item.content_type = loading.intern(item.content_type)
        store.add(item)


def _dump_receipts(state: State) -> Contents:
    for until_ms, period in state.of(Store).receipts.items():
        for rows in batches((name, *receipt) for name, receipt in period.items()):
            yield until_ms, *rows


def _load_receipts(loading: Loading, until_ms: int, *rows: Row) -> None:
    period = loading.state.of(Store).receipts.setdefault(until_ms, {})
    period.update((name, Receipt(version, keys)) for name, version, keys in rows)


def _count_bodies(loading: Loading) -> None:
    store, disk = loading.state.of(Store), loading.state.disk
    disk.bytes_used += store.kept.stored + store.evictable.stored
    disk.bytes_ended += store.evictable.stored


def _free(state: State) -> Iterator[None]:
    store = state.of(Store)
    for bucket in store.buckets:
        yield from bucket.items.drain()
    for index in (store.buckets, store.expiring, store.eviction_order):
        yield from index.drain()
    while store.receipts:
        store.receipts.popitem()
        yield


STORE = Part(
    records=Store,
    sections=(
        Section("store", _dump_items, _load_items),
        Section("store_receipts", _dump_receipts, _load_receipts),
    ),
    loaded=_count_bodies,
    free=_free,
    timers=(
        Timer(Clock.CLUSTER, writes.next_eviction_ms, writes.evict, Urgency.URGENT),
        Timer(Clock.CLUSTER, receipts.next_ms, receipts.drop_due),
        Timer(Clock.WALL, writes.next_expiry_ms, writes.expire),
    ),
)
