"""Planted bugs in idempotency keys."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.idempotency import idempotency_keys
from tests.workloads.skipped_sections import skip_sections

PROFILE = "steered"


@planted(
    "keys-not-remembered", removes="requests with one idempotency key get one task", profile=PROFILE
)
def _keys_not_remembered(stack: ExitStack) -> None:
    replace(stack, idempotency_keys, "remember_key", constant(None))


@planted("deleted-keys-accepted", removes="a deleted task's key is refused", profile=PROFILE)
def _deleted_keys_accepted(stack: ExitStack) -> None:
    replace(stack, idempotency_keys, "refuse_deleted", constant(None))


@planted("keys-lost-in-snapshots", removes="a snapshot holds the idempotency keys", profile=PROFILE)
def _keys_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "keys")
