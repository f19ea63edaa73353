"""Lets a write wait for the node's next one, so that both share a log entry and its syncs.

A write waits only while submissions arrive in quick succession. The next one may in turn wait for
this write, so the node stops lingering for a while if too many waits are in vain.
"""

from __future__ import annotations

import asyncio
import math

LINGER_SECONDS = 0.01
PAUSE_SECONDS = 1.0
MISS_COST = 10  # This many shared entries pay for one wait in vain.
CREDIT_MAX = 50


class Lingering:
    """The writes that wait on one node."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._released = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None  # Set while a write waits.
        self._submitted_at = self._expected_until = self._paused_until = -math.inf
        self._credit = 0

    async def wait(self) -> None:
        """Return when it is best to propose, after `LINGER_SECONDS` at most."""
        if self._timer is None:
            if not self._paused_until <= self._loop.time() < self._expected_until:
                return
            self._timer = self._loop.call_at(self._expected_until, self._miss)
        await self._released.wait()

    def proposing(self, *, is_submission: bool) -> None:
        """Call it before a proposal. The waiting writes then run before the replica sends it."""
        if is_submission:
            now = self._loop.time()
            if now - self._submitted_at < LINGER_SECONDS:
                self._expected_until = now + LINGER_SECONDS
            self._submitted_at = now
        if self._timer is not None:
            self._timer.cancel()
            self._credit = min(self._credit + 1, CREDIT_MAX)
            self._release()

    def _miss(self) -> None:
        self._credit -= MISS_COST
        if self._credit < 0:
            self._credit, self._paused_until = 0, self._loop.time() + PAUSE_SECONDS
        self._release()

    def _release(self) -> None:
        self._timer = None
        self._released.set()
        self._released.clear()
