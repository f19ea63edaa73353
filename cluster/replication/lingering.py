"""Delays a write until the node's next write, so that both share a log entry and its syncs.

A write *lingers* only while submissions arrive in quick succession. But the next submission may
depend on the delayed write, so the wait can time out. Each shared entry earns one credit, and each
timeout costs `TIMEOUT_COST`. If the credit runs out, no write lingers for `PAUSE_SECONDS`.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

LINGER_SECONDS = 0.01
PAUSE_SECONDS = 1.0
TIMEOUT_COST = 10  # This many shared entries make up for one wait that timed out.
CREDIT_MAX = 50


class Lingering:
    """Decides how long the writes of one node wait. *dispatch* sends them."""

    def __init__(self, dispatch: Callable[[], None]) -> None:
        self._dispatch = dispatch
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None  # Set while a write waits.
        self._submitted_at = self._expected_until = self._paused_until = -math.inf
        self._credit = 0

    def hold(self) -> None:
        """Dispatch after `LINGER_SECONDS` at most, and at once if no other write is expected."""
        if self._timer is not None:
            return
        if self._paused_until <= self._loop.time() < self._expected_until:
            self._timer = self._loop.call_at(self._expected_until, self._on_timeout)
        else:
            self._dispatch()

    def submitted(self) -> None:
        """Note that a submission has arrived."""
        now = self._loop.time()
        if now - self._submitted_at < LINGER_SECONDS:
            self._expected_until = now + LINGER_SECONDS
        self._submitted_at = now

    def hurry(self) -> None:
        """Dispatch now, because a client may now be waiting for one of the delayed writes."""
        if self._timer is not None:
            self._dispatch()

    def dispatched(self) -> None:
        """Note that the delayed writes were sent."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._credit = min(self._credit + 1, CREDIT_MAX)

    def _on_timeout(self) -> None:
        self._timer = None
        self._credit -= TIMEOUT_COST
        if self._credit < 0:
            self._credit = 0
            self._paused_until = self._loop.time() + PAUSE_SECONDS
        self._dispatch()
