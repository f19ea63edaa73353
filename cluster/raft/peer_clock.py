"""Estimates a peer's wall clock from its pings. The network delay limits the accuracy.

Each ping contains the sender's wall clock and the time of the last ping that it received, so that
both sides can compute the round trip (Mills, RFC 5905, section 8). A ping also contains the
sender's measurement of the cluster's wall time (`cluster/stopwatch.py`).
"""

from __future__ import annotations

import math
from typing import Any, NamedTuple


class Bounds(NamedTuple):
    """The earliest and the latest time that a clock may show now, in milliseconds."""

    earliest_ms: float
    latest_ms: float


class Measured(NamedTuple):
    """The cluster's wall time, and how long hosts were suspended without that being counted yet."""

    wall_ms: int
    slept_ms: int

    @property
    def latest_ms(self) -> int:
        """The wall time if all of `slept_ms` is counted."""
        return self.wall_ms + self.slept_ms


class PeerClock:
    """Builds the pings for one connection, and tracks the clock readings in the peer's pings."""

    def __init__(self) -> None:
        self._wall_ms: int | None = None  # The peer's wall clock in its last ping.
        self._measured: Measured | None = None  # The measurement in that ping.
        self._sent_ms = 0  # When the peer sent its last ping, in the peer's event-loop time.
        self._arrived_ms = 0  # When the peer's last ping arrived, in this node's event-loop time.
        self._arrived_uptime_ms = 0  # That time as this host's uptime, which includes suspension.
        self.delay_ms = math.inf  # The round-trip time: an upper bound for a ping's delay.
        self.answered_ms = -1  # When this node sent the newest ping that the peer has answered.

    def ping(
        self, *, wall_ms: int, now_ms: int, is_question: bool, measured: Measured | None
    ) -> tuple[int | None, ...]:
        """Return the next ping to send.

        A ping contains this node's wall clock, its event-loop time, the send time of the peer's
        last ping, how long ago that ping arrived, and *measured*. With *is_question*, the send time
        is None, which asks the peer to answer at once.
        """
        if self._wall_ms is None or is_question:
            return wall_ms, now_ms, None, 0, *(measured or ())
        return wall_ms, now_ms, self._sent_ms, now_ms - self._arrived_ms, *(measured or ())

    def heard(self, ping: Any, *, now_ms: int, uptime_ms: int) -> bool:
        """Process a ping, and return whether the peer wants a reply."""
        match ping:
            case [int(wall_ms), int(sent_ms), (int() | None) as answered_ms, int(held_ms), *rest]:
                self._wall_ms, self._sent_ms, self._arrived_ms = wall_ms, sent_ms, now_ms
                self._measured = _parse_measured(rest)
                self._arrived_uptime_ms = uptime_ms
                if answered_ms is not None:
                    self.answered_ms = max(self.answered_ms, answered_ms)
                    self.delay_ms = max(0, now_ms - answered_ms - held_ms)
                return answered_ms is None
        return False

    def measured(self, now_ms: int, *, uptime_ms: int) -> Measured | None:
        """A lower bound for the peer's current measurement; None if the peer has sent none."""
        if self._measured is None:
            return None
        awake_ms = now_ms - self._arrived_ms
        asleep_ms = max(0, uptime_ms - self._arrived_uptime_ms - awake_ms)
        return Measured(self._measured.wall_ms + awake_ms, self._measured.slept_ms + asleep_ms)

    def bounds(self, now_ms: int, *, since_ms: int | None = None) -> Bounds | None:
        """What the peer's wall clock shows now; None if unknown or last read before *since_ms*."""
        if self._wall_ms is None or (since_ms is not None and self._arrived_ms < since_ms):
            return None
        earliest_ms = self._wall_ms + now_ms - self._arrived_ms
        return Bounds(earliest_ms, earliest_ms + self.delay_ms)


def _parse_measured(values: list[Any]) -> Measured | None:
    match values:
        case [int(wall_ms), int(slept_ms), *_]:
            return Measured(wall_ms, slept_ms)
    return None
