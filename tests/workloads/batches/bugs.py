"""Planted bugs in batches."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.scheduling import batches
from quorate.cluster.state_machine.tasks import leases, outcomes

PROFILE = "batches"


@planted("batches-too-large", removes="a batch has at most its size", profile=PROFILE)
def _too_large(stack: ExitStack) -> None:
    _batch_with(stack, size=5)


@planted("batches-mix-tenants", removes="a batch can be kept to one tenant", profile=PROFILE)
def _mix_tenants(stack: ExitStack) -> None:
    _batch_with(stack, is_per_tenant=False)


@planted("items-never-gather", removes="an item waits for its batch to fill", profile=PROFILE)
def _never_gather(stack: ExitStack) -> None:
    _batch_with(stack, wait_ms=0)


@planted("items-gather-too-long", removes="an item gathers for its wait at most", profile=PROFILE)
def _gather_too_long(stack: ExitStack) -> None:
    _batch_with(stack, wait_ms=4_000)


@planted("batches-not-halved", removes="a failed batch is halved", profile=PROFILE)
def _not_halved(stack: ExitStack) -> None:
    replace(stack, batches, "_size_for", lambda _original: lambda _task, batching: batching.size)


@planted("items-die-together", removes="an item dies only by its own failure", profile=PROFILE)
def _die_together(stack: ExitStack) -> None:
    replace(stack, outcomes, "fail_with_batch", constant(False))


@planted("items-repeated", removes="an item without retries is not run again", profile=PROFILE)
def _repeated(stack: ExitStack) -> None:
    replace(stack, outcomes, "FINAL_BATCHES_FROM", lambda _original: NEWEST_VERSION + 1)


@planted("items-use-slots", removes="a batch uses one slot", profile=PROFILE)
def _use_slots(stack: ExitStack) -> None:
    replace(stack, leases, "count_item", constant(None))


def _batch_with(stack: ExitStack, **changes: Any) -> None:
    """Change fields of the batch options, which are the last argument of `batches.serve`."""

    def make(original: Any) -> Any:
        return lambda *args: original(*args[:-1], args[-1]._replace(**changes))

    replace(stack, batches, "serve", make)
