"""The wall time that the leader writes into log entries, based on a majority of the nodes' clocks.

This time advances with the leader's monotonic clock and is compared with the members' wall clocks.
If a majority of the wall clocks is ahead, for example after an outage or after the hosts slept, the
time jumps forward. If a majority of the wall clocks was set back, the time does not go back.
Instead, the leader reduces the calendar offset, which is added to this time to get the date
(`state_machine/calendar.py`). So wrong clocks have no effect unless a majority of the nodes has
them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator

from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.peer_clock import Bounds
from quorate.cluster.state_machine.calendar import DATES_FROM
from quorate.cluster.state_machine.commands import SetCalendar
from quorate.cluster.state_machine.machine import StateMachine

TOLERANCE_MS = 100  # Clocks that NTP synchronizes may differ by this much.
# A host must not lead if its clock is further than this from the majority's time.
FAR_OFF_MS = 10_000
# This host's wall clock has jumped if it has gained or lost this much on its monotonic clock.
JUMP_MS = 1_000
ANSWER_MS = 500  # How long the leader waits for all peers' clocks after such a jump.


class MajorityClock:
    """The cluster's wall time. Only the leader computes it; on a follower, `now_ms` is wrong."""

    def __init__(
        self, driver: Driver, machine: StateMachine, *, wall_ms: Callable[[], int]
    ) -> None:
        self._driver = driver
        self._machine = machine
        self._wall_ms = wall_ms  # This host's wall clock.
        self._loop = asyncio.get_running_loop()
        # None until `now_ms` has read the starting time from the state machine.
        self._base_ms: int | None = None
        self._since = 0.0
        # Event-loop time at which the peers' clocks were requested.
        self._asked_ms: int | None = None
        self._ahead_ms = wall_ms() - self._loop_ms()  # The wall clock minus event-loop time.
        self._jumped_ms = -1  # Event-loop time at which the last jump was detected.

    def begin(self) -> None:
        """On becoming the leader, continue from the last wall time in the state machine."""
        self._base_ms = None
        self._asked_ms = None

    def now_ms(self) -> int:
        """The wall time to write into a new log entry."""
        if self._machine.version < DATES_FROM:
            return self._calendar_ms()
        if self._base_ms is None:
            self._base_ms = self._machine.wall_time_ms
            self._since = self._loop.time()
        return self._base_ms + round((self._loop.time() - self._since) * 1000)

    def detect_jump(self) -> bool:
        """Return whether this host's wall clock has jumped since the last call.

        The peers' clocks may have jumped too, for example if all hosts slept. So after a jump, this
        asks the peers for their clocks, and earlier readings no longer count.
        """
        now_ms = self._loop_ms()
        before_ms, self._ahead_ms = self._ahead_ms, self._wall_ms() - now_ms
        if abs(self._ahead_ms - before_ms) < JUMP_MS or self._machine.version < DATES_FROM:
            return False
        self._jumped_ms = now_ms
        self._driver.mesh.ask_clocks()
        return True

    def follow(self) -> bool:
        """Jump forward if the clocks of a majority are ahead. Returns whether the time jumped."""
        error_ms = self._confirmed_error_ms()
        if error_ms >= 0:
            return False
        assert self._base_ms is not None, "_confirmed_error_ms() has called now_ms()"
        self._base_ms -= error_ms
        self._asked_ms = None
        return True

    def may_be_behind(self) -> bool:
        """Whether `follow` may soon jump forward: a majority's clocks are ahead, or not known."""
        if self._machine.version < DATES_FROM:
            return False
        agreed = self.agreed()
        if agreed is None or _distance_ms(self._date_ms(), agreed) < -TOLERANCE_MS:
            return True
        return self._is_answer_awaited()

    def decision(self) -> SetCalendar | None:
        """Return a command to correct the calendar offset if a majority's clocks were set back."""
        error_ms = self._confirmed_error_ms()
        if error_ms <= 0:
            return None
        return SetCalendar(self._machine.calendar_offset_ms - error_ms)

    def agreed(self, *, since_ms: int | None = None) -> Bounds | None:
        """The time that a majority's clocks agree on; None while too few clocks are known.

        Clocks that were last read before *since_ms* (in event-loop time) are ignored.
        """
        members = self._driver.engine.configuration.members
        majority = len(members) // 2 + 1
        own_ms = self._wall_ms()
        heard = [Bounds(own_ms, own_ms), *(bounds for _, bounds in self._heard(since_ms))]
        if len(heard) < majority:
            return None
        earliest = sorted(bounds.earliest_ms for bounds in heard)
        latest = sorted(bounds.latest_ms for bounds in heard)
        return Bounds(earliest[-majority], latest[majority - 1])

    def own_error_ms(self) -> int:
        """How far this host's clock is from the majority's time; 0 if that is unknown."""
        return _distance_ms(self._wall_ms(), self.agreed())

    def right_peers(self) -> list[str]:
        """The connected members whose clocks agree with the majority's time."""
        agreed = self.agreed()
        if agreed is None:
            return []
        return [
            peer
            for peer, bounds in self._heard(None)
            if bounds.latest_ms > agreed.earliest_ms - FAR_OFF_MS
            and bounds.earliest_ms < agreed.latest_ms + FAR_OFF_MS
        ]

    def _is_answer_awaited(self) -> bool:
        """Whether this host's clock has just jumped ahead, and a peer may still confirm that."""
        if self._jumped_ms < 0 or self._loop_ms() >= self._jumped_ms + ANSWER_MS:
            return False
        return self._wall_ms() - self._date_ms() > TOLERANCE_MS and any(
            connection.clock.answered_ms < self._jumped_ms
            for connection in self._driver.mesh.connections.values()
        )

    def _date_ms(self) -> int:
        return self.now_ms() + self._machine.calendar_offset_ms

    def _calendar_ms(self) -> int:
        """This host's wall time, clamped to the range that a majority's clocks agree on."""
        own_ms = self._wall_ms()
        return own_ms - _distance_ms(own_ms, self.agreed())

    def _confirmed_error_ms(self) -> int:
        """How far the cluster's calendar time is ahead of a majority's clocks; negative if behind.

        A difference is reported only after fresh readings of the clocks confirm it. With cached
        readings, it could seem that a majority of the clocks is wrong now, although they were wrong
        at different times.
        """
        if self._machine.version < DATES_FROM:
            return 0
        date_ms = self._date_ms()
        if abs(_distance_ms(date_ms, self.agreed())) <= TOLERANCE_MS:
            self._asked_ms = None
            return 0
        if self._asked_ms is None:
            self._asked_ms = self._loop_ms()
            self._driver.mesh.ask_clocks()
            return 0
        error_ms = _distance_ms(date_ms, self.agreed(since_ms=self._asked_ms))
        return error_ms if abs(error_ms) > TOLERANCE_MS else 0

    def _heard(self, since_ms: int | None) -> Iterator[tuple[str, Bounds]]:
        """The current wall clocks of the connected members."""
        now_ms = self._loop_ms()
        for member in self._driver.engine.configuration.members:
            connection = self._driver.mesh.connections.get(member.id)
            if connection is None or connection.clock.answered_ms < self._jumped_ms:
                continue
            bounds = connection.clock.bounds(now_ms, since_ms=since_ms)
            if bounds is not None:
                yield member.id, bounds

    def _loop_ms(self) -> int:
        return round(self._loop.time() * 1000)


def _distance_ms(time_ms: int, agreed: Bounds | None) -> int:
    """How far *time_ms* is outside the range *agreed*: positive if later, negative if earlier."""
    if agreed is None:
        return 0
    if time_ms < agreed.earliest_ms:
        return time_ms - round(agreed.earliest_ms)
    return time_ms - round(agreed.latest_ms) if time_ms > agreed.latest_ms else 0
