"""Planted bugs in the store."""

from __future__ import annotations

import dataclasses
from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_command, wrap
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store import queries, receipts, space, writes
from quorate.cluster.state_machine.store.commands import DeleteKey, PutKey
from quorate.cluster.state_machine.store.records import Receipt, Store, version_of
from tests.workloads.skipped_sections import skip_sections

PROFILE = "store"
FULL = "full-store"


def _overrule(stack: ExitStack, kind: type[Any], **fields: Any) -> None:
    """Apply each command of *kind* as if it had these *fields*."""

    def make(original: Any) -> Any:
        return lambda state, command: original(state, dataclasses.replace(command, **fields))

    replace_command(stack, kind, make)


@planted("puts-unconditional", removes="a put needs its `if_version`", profile=PROFILE)
def _puts_unconditional(stack: ExitStack) -> None:
    _overrule(stack, PutKey, if_version=None)


@planted("deletions-unconditional", removes="a deletion needs its `if_version`", profile=PROFILE)
def _deletions_unconditional(stack: ExitStack) -> None:
    _overrule(stack, DeleteKey, if_version=None)


@planted("final-values-replaced", removes="a plain put keeps a final value", profile=PROFILE)
def _final_values_replaced(stack: ExitStack) -> None:
    _overrule(stack, PutKey, is_final=False)


@planted("values-never-expire", removes="a key is deleted after its lifetime", profile=PROFILE)
def _values_never_expire(stack: ExitStack) -> None:
    _overrule(stack, PutKey, ttl_ms=None)


@planted("values-expire-early", removes="a key is kept for its lifetime", profile=PROFILE)
def _values_expire_early(stack: ExitStack) -> None:
    _overrule(stack, PutKey, ttl_ms=100)


@planted("versions-reused", removes="a deleted key's version is not used again", profile=PROFILE)
def _versions_reused(stack: ExitStack) -> None:
    def next_version(state: State) -> int:
        return max(map(version_of, state.of(Store)), default=0) + 1

    replace(stack, writes, "_next_version", lambda _: next_version)


@planted("versions-restored", removes="versions do not repeat after a restore", profile=PROFILE)
def _versions_restored(stack: ExitStack) -> None:
    replace(stack, new_cluster, "LEAP", lambda _: 0)
    replace(stack, new_cluster, "LEASES_PER_MS", lambda _: 0)


@planted("writes-applied-twice", removes="a repeated write changes nothing", profile=PROFILE)
def _writes_applied_twice(stack: ExitStack) -> None:
    replace(stack, receipts, "keep", constant(None))


@planted("losers-win-later", removes="a write that has lost cannot win later", profile=PROFILE)
def _losers_win_later(stack: ExitStack) -> None:
    def keep(original: Any, state: State, name: bytes, receipt: Receipt) -> None:
        if receipt.version:
            original(state, name, receipt)

    wrap(stack, receipts, "keep", keep)


@planted("receipts-dropped-early", removes="a write's id is kept for a minute", profile=PROFILE)
def _receipts_dropped_early(stack: ExitStack) -> None:
    replace(stack, receipts, "KEPT_MS", lambda _: 0)


@planted("receipts-lost-in-snapshots", removes="a snapshot holds the receipts", profile=PROFILE)
def _receipts_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "store_receipts")


@planted("values-lost-in-snapshots", removes="a snapshot holds the store", profile=PROFILE)
def _values_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "store")


@planted("buckets-counted-together", removes="a write counts its own bucket", profile=PROFILE)
def _buckets_counted_together(stack: ExitStack) -> None:
    replace(stack, Store, "count", lambda _: lambda store, _bucket: len([*store]))


@planted("values-read-locally", removes="reads of the store are linearizable", profile=PROFILE)
def _values_read_locally(stack: ExitStack) -> None:
    def read(original: Any, self: Replica, query: Any, **options: Any) -> Any:
        if isinstance(query, queries.ReadKeys):
            options["consistency"] = Consistency.STALE
        return original(self, query, **options)

    wrap(stack, Replica, "read", read)


@planted("deletions-unwatched", removes="a watch reports missing keys", profile=PROFILE)
def _deletions_unwatched(stack: ExitStack) -> None:
    def page(
        original: Any, state: State, bucket: str, items: Any, limit: int, **options: Any
    ) -> Any:
        present = [item for item in items if not isinstance(item, str)]
        return original(state, bucket, present, limit, **options)

    wrap(stack, queries, "_page", page)


@planted("deletions-unannounced", removes="each change wakes the key's readers", profile=PROFILE)
def _deletions_unannounced(stack: ExitStack) -> None:
    wrap(stack, writes, "_remove", lambda _original, state, item, _kind: space.remove(state, item))


@planted("locks-evicted", removes="only evictable values are evicted", profile=FULL)
def _locks_evicted(stack: ExitStack) -> None:
    _overrule(stack, PutKey, is_evictable=True)


@planted("values-never-evicted", removes="evictable values make room", profile=FULL)
def _values_never_evicted(stack: ExitStack) -> None:
    replace(stack, space, "next_evicted", constant(None))


@planted("values-displace-tasks", removes="kept values get half of the quota", profile=FULL)
def _values_displace_tasks(stack: ExitStack) -> None:
    replace(stack, space, "_refuse_kept", constant(None))


@planted("values-not-counted", removes="the quotas count the store", profile=FULL)
def _values_not_counted(stack: ExitStack) -> None:
    replace(stack, space, "_count", constant(None))


@planted("deletions-refused", removes="a full cluster deletes keys", profile=FULL)
def _deletions_refused(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda state, write: space.refuse_receipt(state, write) or original(state, write)

    replace(stack, writes, "_delete", make)
