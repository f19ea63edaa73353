"""Logs and counts failures of the leader's background work (*upkeep*), and backs off retries.

Work that fails before its command is in the log has changed nothing. So the failure must not stop
the node: the next leader would fail in the same way. Never apply an entry through this class.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import NamedTuple, TypeVar

logger = logging.getLogger(__name__)

T = TypeVar("T")

FIRST_PAUSE_SECONDS = 1.0  # The pause doubles with each further failure of the same work.
PAUSE_SECONDS_MAX = 60.0


class _Pause(NamedTuple):
    seconds: float
    until: float


class UpkeepFailures:
    """Keeps a separate backoff for each kind of work, by a name such as "planning schedules"."""

    def __init__(self) -> None:
        self.count = 0  # The number of failures since this node started.
        self.newest: Exception | None = None
        self._loop = asyncio.get_running_loop()
        self._pauses: dict[str, _Pause] = {}

    def attempt(self, work: str, call: Callable[[], T]) -> T | None:
        """Return the result of *call*, or None if it raises or *work* is paused."""
        if self.is_paused(work):
            return None
        try:
            return call()
        except Exception as error:  # noqa: BLE001 - `note` logs it with its traceback.
            self.note(work, error)
            return None

    def is_paused(self, work: str) -> bool:
        """Whether *work* has failed, and must not be tried again yet."""
        return work in self._pauses and self._loop.time() < self._pauses[work].until

    def note(self, work: str, error: Exception) -> None:
        """Log and count that *work* has failed, and pause it."""
        now = self._loop.time()
        # Forget old failures, so that the next pause of such work is short again.
        self._pauses = {
            name: pause
            for name, pause in self._pauses.items()
            if now < pause.until + PAUSE_SECONDS_MAX
        }
        last = self._pauses.get(work)
        seconds = FIRST_PAUSE_SECONDS if last is None else min(2 * last.seconds, PAUSE_SECONDS_MAX)
        self._pauses[work] = _Pause(seconds, now + seconds)
        self.count += 1
        self.newest = error
        logger.error("upkeep failed: %s; trying again in %g s", work, seconds, exc_info=error)
