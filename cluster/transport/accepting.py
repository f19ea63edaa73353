"""Lets a listener close without leaking the connections that it has just accepted."""

from __future__ import annotations

import asyncio

_PAUSE_SECONDS = 0.001  # Any time above zero would do.


async def finish_accepting() -> None:
    """Return at a moment when a server can be closed. The caller must do that at once.

    asyncio leaks a connection if the server closes in the turn after it was accepted (CPython's
    issue 109564). A timer wakes the caller only after that turn's connections have their
    transports. Their protocols learn of them one turn later.
    """
    await asyncio.sleep(_PAUSE_SECONDS)
