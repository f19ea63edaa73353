"""Tells systemd when a node has started, and what `/readyz` says of it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from quorate.gateway.server.readiness import CATCHING_UP, Readiness
from quorate.runtime import systemd

# After this long without being ready, a node counts as started, unless it is catching up. The first
# node of a cluster cannot be ready before the operator starts the next.
ALONE_SECONDS = 15.0
_POLL_SECONDS = 0.5


@contextlib.asynccontextmanager
async def reported(readiness: Readiness) -> AsyncIterator[None]:
    """Report the node's state while the `with` block runs."""
    reporting = asyncio.create_task(_report(readiness))
    try:
        yield
    finally:
        reporting.cancel()
        await asyncio.wait([reporting])


async def _report(readiness: Readiness) -> None:
    clock = asyncio.get_running_loop().time
    waits_until = clock() + ALONE_SECONDS
    has_started = False
    sent = None
    while systemd.is_listening():
        reason = readiness.unready_reason()
        if reason == CATCHING_UP:
            waits_until = clock() + ALONE_SECONDS
        has_started |= reason is None or clock() >= waits_until
        status = {"STATUS": "ready" if reason is None else f"not ready: {reason}"}
        message = status | {"READY": "1"} if has_started else status
        if message != sent:
            systemd.notify(**message)
            sent = message
        await asyncio.sleep(_POLL_SECONDS)
