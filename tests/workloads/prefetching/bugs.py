"""Planted bugs in the timeouts of prefetched tasks."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import planted, replace
from quorate.cluster.state_machine.tasks import leases
from tests.workloads.prefetching.invariants import WHOLE

PROFILE = "prefetched-timeouts"


@planted("prefetch-shortens-timeout", removes=WHOLE, profile=PROFILE)
def _prefetch_shortens_timeout(stack: ExitStack) -> None:
    replace(stack, leases, "PREFETCH_WAIT_MS", lambda _original: 0)
