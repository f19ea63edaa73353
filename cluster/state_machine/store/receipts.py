"""Applies a write once, however often it is sent (Raft dissertation, §6.3).

A write whose condition has failed gets a receipt too. Otherwise a delayed copy of it could take a
lock after its sender was told that it has not got the lock.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

from quorate.base.values import payloads
from quorate.base.values.rule_versions import STORE_FROM
from quorate.cluster.state_machine.commands import Refused, too_early
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.commands import ClearBucket, Write
from quorate.cluster.state_machine.store.records import RECEIPT_BYTES, Receipt, Store

W = TypeVar("W", bound=Write)

KEPT_MS: Final = 60_000  # Cluster time, so an outage does not count.
PERIOD_MS: Final = 10_000  # The receipts of one period are dropped together.


def once(state: State, command: W, apply: Callable[[State, W], int | Refused]) -> Receipt | Refused:
    """Apply *command* unless it has a receipt. *apply* returns the version for the receipt."""
    if state.machine_version < STORE_FROM:
        return too_early(state.machine_version, "the store", STORE_FROM)
    store, name = state.of(Store), _name_of(command)
    for period in store.receipts.values():
        if name in period:
            return period[name]
    version = apply(state, command)
    if isinstance(version, Refused):
        return version
    receipt = Receipt(version, store.count(command.bucket))
    if name:
        keep(state, name, receipt)
    return receipt


def keep(state: State, name: bytes, receipt: Receipt) -> None:
    """Keep a receipt for at least `KEPT_MS`."""
    until_ms = (state.now.cluster_ms // PERIOD_MS + 1) * PERIOD_MS + KEPT_MS
    state.of(Store).receipts.setdefault(until_ms, {})[name] = receipt
    state.bytes_used += RECEIPT_BYTES


def need_of(command: Write) -> int:
    """The memory for the receipt of *command*."""
    return 0 if command.write_id is None else RECEIPT_BYTES


def next_ms(state: State) -> int | None:
    """The cluster time at which the oldest receipts are dropped."""
    return next(iter(state.of(Store).receipts), None)


def drop_due(state: State) -> bool:
    """Drop the oldest receipts, if their time is over."""
    until_ms = next_ms(state)
    if until_ms is None or until_ms > state.now.cluster_ms:
        return False
    state.bytes_used -= RECEIPT_BYTES * len(state.of(Store).receipts.pop(until_ms))
    return True


def _name_of(command: Write) -> bytes:
    """The name of the command's receipt; empty if it gets none, because it has no `write_id`.

    An id counts only for its own key, so it reveals nothing about other buckets.
    """
    if command.write_id is None:
        return b""
    key = "" if isinstance(command, ClearBucket) else command.key
    return payloads.digest_of(f"{command.op}\0{command.bucket}\0{key}\0{command.write_id}".encode())
