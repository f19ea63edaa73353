"""The invariants of the store."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import Store


def check(state: State) -> Iterator[str]:
    store, rebuilt = state.of(Store), Store()
    for item in store:
        rebuilt.add(item)
    if _derived(store) != _derived(rebuilt):
        yield "the indexes and counts of the store do not match its keys"


def _derived(store: Store) -> object:
    buckets = [(b.name, b.count, b.size, [*b.items]) for b in store.buckets]
    return buckets, [*store.expiring], [*store.eviction_order], store.kept, store.evictable
