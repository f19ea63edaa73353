"""Paces the requests to a webhook's receiver that is slow, or asks for a pause (a *rest*).

It does no I/O and reads no clock. All times are monotonic seconds.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

# Deliveries that wait use no attempt until the receiver has been in trouble for this long.
PATIENCE_SECONDS = 600
# After a slow failure, the rest grows to this multiple of its duration. So a dead receiver takes a
# fifth of one slot, and several dead receivers do not fill a worker.
REST_FACTOR = 4
# Deferred deliveries return one by one, so that they flood neither the receiver nor their queue.
GAP_SECONDS = 0.05
DELAY_SECONDS_MIN = 1.0
SPREAD_SECONDS_MAX = 300
SUSPECTS_MAX = 1_000

# Tests turn pacing off: their cluster's clock skips, and one test must not hold up the next.
is_paced: ContextVar[bool] = ContextVar("quorate.webhooks_are_paced", default=True)


class Pace:
    """What is known of one receiver. While it is in trouble, it gets one request at a time."""

    def __init__(self) -> None:
        self.reason = ""  # Why the last rest began.
        self._open: list[str] = []  # The ids of the messages that are being sent.
        self._rest_until = self._accepted_at = -math.inf
        self._last_return = -math.inf  # When the last of the deferred deliveries comes back.
        self._troubled_since: float | None = None  # None while the receiver is not in trouble.
        self._troubled_at = 0.0
        # Messages that have failed slowly may be the cause themselves. They take turns, and their
        # further failures hold up only each other.
        self._suspects: dict[str, None] = {}
        self._suspects_rest_until = -math.inf

    def may_send(self, now: float, message_id: str) -> bool:
        """Whether a request may start."""
        if message_id in self._suspects and (
            now < self._suspects_rest_until or not self._suspects.keys().isdisjoint(self._open)
        ):
            return False
        return now >= self._rest_until and (self._troubled_since is None or not self._open)

    @contextmanager
    def sending(self, message_id: str) -> Iterator[None]:
        """Count a request as open."""
        self._open.append(message_id)
        try:
            yield
        finally:
            self._open.remove(message_id)

    @property
    def is_down(self) -> bool:
        """Whether all requests have met trouble for `PATIENCE_SECONDS`."""
        since = self._troubled_since
        return since is not None and self._troubled_at - since >= PATIENCE_SECONDS

    def has_accepted_lately(self, now: float) -> bool:
        """Whether the receiver works, so that its request for a rest is only a rate limit."""
        return now - self._accepted_at < PATIENCE_SECONDS

    def defer(self, now: float, message_id: str) -> float:
        """Give a delivery its place among those that wait, and return its delay."""
        first = max(self._rest_until, now + DELAY_SECONDS_MIN)
        chance = random.random()  # noqa: S311 - Jitter.
        if message_id in self._suspects:  # Let the others show first whether the receiver works.
            spread = min(len(self._suspects), SPREAD_SECONDS_MAX)
            return max(first, self._suspects_rest_until) - now + chance * spread
        if self._last_return > first + SPREAD_SECONDS_MAX:  # The line is full: take any place.
            return first - now + chance * SPREAD_SECONDS_MAX
        self._last_return = max(self._last_return, first) + chance * 2 * GAP_SECONDS
        return self._last_return - now

    def accepted(self, now: float) -> None:
        """Note a success. A rest goes on, because this request may have started before it."""
        self._accepted_at, self._troubled_since = now, None

    def failed_quickly(self) -> None:
        """Note a failure that has held up nobody."""
        self._troubled_since = None

    def failed_slowly(self, now: float, message_id: str, took_seconds: float, reason: str) -> None:
        """Note a failure that has held a slot. The first causes no rest: it may be the only one."""
        if message_id in self._suspects:
            self._suspects_rest_until = now + REST_FACTOR * took_seconds
            return
        self._suspects[message_id] = None
        if len(self._suspects) > SUSPECTS_MAX:
            del self._suspects[next(iter(self._suspects))]
        since = now if self._troubled_since is None else self._troubled_since
        self.rest(now, min(now - since, REST_FACTOR * took_seconds), reason)

    def rest(self, now: float, seconds: float, reason: str) -> None:
        """Send nothing for this long."""
        if self._troubled_since is None:
            self._troubled_since = now
        self._troubled_at, self.reason = now, reason
        self._rest_until = max(self._rest_until, now + seconds)
