"""Lets a listener close without leaking the connections that it has just accepted."""

from __future__ import annotations

import asyncio

_PAUSE_SECONDS = 0.001  # Any time above zero would do.


async def finish_accepting() -> None:
    """Wait until a server can be closed safely. The caller must then close it without awaiting.

    asyncio leaks a connection if the server closes in the event-loop iteration after it accepted
    the connection (CPython issue 109564). A timer wakes the caller only after the connections of
    that iteration have their transports. Their protocols are notified one iteration later.
    """
    await asyncio.sleep(_PAUSE_SECONDS)
