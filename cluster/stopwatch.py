"""One node's measurement of the cluster's wall time. It never reads a system clock.

The leader's stopwatch defines wall time, and the followers keep theirs in step with it. So the
cluster knows how much time has passed for as long as one of its processes runs.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.cluster.raft.peer_clock import Measured


class Stopwatch:
    """Advances with the monotonic clock, and separately counts the time that the host slept."""

    def __init__(self, *, loop_ms: Callable[[], int], uptime_ms: Callable[[], int]) -> None:
        self._loop_ms = loop_ms
        self._uptime_ms = uptime_ms
        # Added to the two clocks, these give wall time with and without the uncounted sleep.
        self._uptime_origin_ms = self._loop_origin_ms = 0
        # Whether the time is based on a comparison with a majority's clocks. Until then, an outage
        # of unknown length may be missing from it.
        self.is_complete = False

    @property
    def wall_ms(self) -> int:
        """The wall time, without sleep that has not been counted yet."""
        return self._loop_origin_ms + self._loop_ms()

    def wall_us_at(self, loop_us: int) -> int:
        """Like `wall_ms`, for a more exact reading of the monotonic clock."""
        return self._loop_origin_ms * 1_000 + loop_us

    @property
    def slept_ms(self) -> int:
        """How much sleep of the hosts has not been counted yet."""
        return max(0, self._uptime_origin_ms + self._uptime_ms() - self.wall_ms)

    def read(self) -> Measured | None:
        """The current measurement; None unless it is complete."""
        return Measured(self.wall_ms, self.slept_ms) if self.is_complete else None

    def set(self, measured: Measured, *, is_complete: bool) -> None:
        """Continue from *measured*."""
        self._loop_origin_ms = measured.wall_ms - self._loop_ms()
        self._uptime_origin_ms = measured.wall_ms + measured.slept_ms - self._uptime_ms()
        self.is_complete = is_complete

    def advance(self, elapsed_ms: int) -> None:
        """Count time that the monotonic clock has missed. This uses up `slept_ms` first."""
        measured = Measured(self.wall_ms + elapsed_ms, max(0, self.slept_ms - elapsed_ms))
        self.set(measured, is_complete=self.is_complete)

    def adjust_to(self, leader: Measured, *, delay_ms: float) -> None:
        """Follow the leader's measurement, which the network has delayed by up to *delay_ms*."""
        local = self.read() or leader
        # The leader's time is now between its measurement and that plus the delay. Keep the local
        # time if it is in that range, and otherwise take the nearest end.
        wall_ms = round(min(max(local.wall_ms, leader.wall_ms), leader.wall_ms + delay_ms))
        # The leader's measurement may be from before this host slept.
        slept_ms = max(local.latest_ms, leader.latest_ms) - wall_ms
        self.set(Measured(wall_ms, max(0, slept_ms)), is_complete=True)
