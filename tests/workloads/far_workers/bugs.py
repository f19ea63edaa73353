"""Planted bugs in telling a slow lease from a lost one."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.worker.session.session import Session

PROFILE = "far-workers"


@planted("slow-leases-revoked", removes="a lease that is still arriving is kept", profile=PROFILE)
def _slow_leases_revoked(stack: ExitStack) -> None:
    replace(stack, Session, "arriving_after", constant(None))


@planted("lost-leases-kept", removes="only a link that delivers keeps leases", profile=PROFILE)
def _lost_leases_kept(stack: ExitStack) -> None:
    replace(stack, Session, "arriving_after", constant(0))
