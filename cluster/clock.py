"""The wall time that the leader writes into log entries, based on a majority of the nodes' clocks.

This time advances with the leader's monotonic clock (`stopwatch.py`), and is compared with the
members' system clocks. Wrong clocks have no effect unless a majority of the nodes has them.

If a majority's clocks differ from the cluster's date, either time has passed that no monotonic
clock has measured, or the clocks were set. In the first case, wall time jumps forward. In the
second, only the calendar offset changes (`state_machine/calendar.py`), and nothing expires. Time
passes unmeasured only while the hosts sleep, and during an *outage* in which no process runs that
knows the wall time.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator

from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.peer_clock import Bounds, Measured
from quorate.cluster.state_machine.commands import SetCalendar
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.stopwatch import Stopwatch
from quorate.cluster.transport.connection import PeerConnection

logger = logging.getLogger(__name__)

TOLERANCE_MS = 100  # Clocks that NTP synchronizes may differ by this much.
# A host must not lead if its clock is further than this from the majority's time.
FAR_OFF_MS = 10_000
# This host's wall clock has jumped if it has gained or lost this much on its monotonic clock.
JUMP_MS = 1_000
CLOCK_REPLY_MS = 500  # How long the leader waits for all peers' clocks after such a jump.


class MajorityClock:
    """The cluster's wall time. Only the leader computes it; on a follower, `now_ms` is wrong."""

    def __init__(
        self,
        driver: Driver,
        machine: StateMachine,
        *,
        wall_ms: Callable[[], int],
        uptime_ms: Callable[[], int],
    ) -> None:
        self._driver = driver
        self._machine = machine
        self._wall_ms = wall_ms  # This host's wall clock.
        self._loop = asyncio.get_running_loop()
        self.stopwatch = Stopwatch(loop_ms=self._loop_ms, uptime_ms=uptime_ms)
        self._uptime_ms = uptime_ms
        driver.mesh.measured, driver.mesh.uptime_ms = self.stopwatch.read, uptime_ms
        self._has_begun = False  # Whether `now_ms` has set the stopwatch in this term.
        # The calendar offset once this leader's commands are applied; None if it has not set one.
        self._offset_ms: int | None = None
        # Event-loop time at which the peers' clocks were requested.
        self._asked_ms: int | None = None
        self._wall_minus_loop_ms = wall_ms() - self._loop_ms()  # Changes when the clock jumps.
        self._jumped_ms = -1  # Event-loop time at which the last jump was detected; -1 if none.

    def begin(self) -> None:
        """On becoming the leader, forget what this node decided in an earlier term."""
        self._has_begun = False
        self._offset_ms = self._asked_ms = None

    def follow_leader(self, connection: PeerConnection | None) -> None:
        """On a follower, keep the stopwatch in step with that of the leader on *connection*."""
        if connection is not None and (measured := self._measured_by(connection)):
            self.stopwatch.adjust_to(measured, delay_ms=connection.clock.delay_ms)

    def now_ms(self) -> int:
        """The wall time to write into a new log entry. A term's first call sets the stopwatch."""
        if not self._has_begun:
            self._has_begun = True
            self._resume()
        return self.stopwatch.wall_ms

    def date_ms(self) -> int:
        """The calendar time of a new log entry."""
        return self.now_ms() + self._calendar_offset_ms()

    def detect_jump(self) -> bool:
        """Return whether this host's wall clock has jumped since the last call.

        The peers' clocks may have jumped too, for example if all hosts slept. So after a jump, this
        asks the peers for their clocks, and earlier readings no longer count.
        """
        now_ms = self._loop_ms()
        before_ms, self._wall_minus_loop_ms = self._wall_minus_loop_ms, self._wall_ms() - now_ms
        jump_ms = abs(self._wall_minus_loop_ms - before_ms)
        if jump_ms < JUMP_MS:
            return False
        self._jumped_ms = now_ms
        self._driver.mesh.ask_clocks()
        return True

    def follow(self) -> tuple[bool, SetCalendar | None]:
        """Make the cluster's date follow the clocks of a majority.

        Returns:
            Whether wall time has jumped, and a command that must begin the next log entry.
        """
        error_ms = self._confirmed_error_ms()
        elapsed_ms, command = 0, None
        if error_ms:
            self._asked_ms = None
            elapsed_ms = self._elapsed_ms(-error_ms) if error_ms < 0 else 0
            command = self._move_calendar(-error_ms - elapsed_ms)
            self.stopwatch.advance(elapsed_ms)
        if not self.stopwatch.is_complete and self._is_date_certain():
            self.stopwatch.is_complete = True
            self._driver.mesh.ask_clocks()  # The pings carry the measurement to the followers.
        return elapsed_ms > 0, command

    def is_unmeasured(self) -> bool:
        """Whether the followers have no measurement from which a next leader could continue."""
        return not self.stopwatch.is_complete

    def may_be_behind(self) -> bool:
        """Whether `follow` may soon jump forward: a majority's clocks are ahead, or not known."""
        agreed = self.agreed()
        if agreed is None or _distance_ms(self.date_ms(), agreed) < -TOLERANCE_MS:
            return True
        return self._is_reply_awaited()

    def agreed(self, *, since_ms: int | None = None) -> Bounds | None:
        """The time that a majority's clocks agree on; None while too few clocks are known.

        Clocks that were last read before *since_ms* (in event-loop time) are ignored.
        """
        members = self._driver.engine.configuration.members
        majority = len(members) // 2 + 1
        host_ms = self._wall_ms()
        clocks = [Bounds(host_ms, host_ms), *(bounds for _, bounds in self._peer_clocks(since_ms))]
        if len(clocks) < majority:
            return None
        earliest = sorted(bounds.earliest_ms for bounds in clocks)
        latest = sorted(bounds.latest_ms for bounds in clocks)
        # A majority's clocks are not before the first bound, and a majority's not after the second.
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
            for peer, bounds in self._peer_clocks(None)
            if bounds.latest_ms > agreed.earliest_ms - FAR_OFF_MS
            and bounds.earliest_ms < agreed.latest_ms + FAR_OFF_MS
        ]

    def _is_reply_awaited(self) -> bool:
        """Whether this host's clock has just jumped ahead, and a peer may still confirm that."""
        if self._jumped_ms < 0 or self._loop_ms() >= self._jumped_ms + CLOCK_REPLY_MS:
            return False
        return self._wall_ms() - self.date_ms() > TOLERANCE_MS and any(
            connection.clock.answered_ms < self._jumped_ms
            for connection in self._driver.mesh.connections.values()
        )

    def _resume(self) -> None:
        """Continue from a running node's measurement, or else from the last entry's wall time."""
        last_ms = self._machine.wall_time_ms
        peers = map(self._measured_by, self._driver.mesh.connections.values())
        for measured in (self.stopwatch.read(), *sorted(filter(None, peers), reverse=True)):
            # A measurement from before the last entry has missed a jump of wall time.
            if measured is not None and measured.latest_ms + JUMP_MS >= last_ms:
                wall_ms = max(measured.wall_ms, last_ms)
                slept_ms = max(0, measured.latest_ms - wall_ms)
                self.stopwatch.set(Measured(wall_ms, slept_ms), is_complete=True)
                return
        self.stopwatch.set(Measured(last_ms, 0), is_complete=False)

    def _measured_by(self, connection: PeerConnection) -> Measured | None:
        return connection.clock.measured(self._loop_ms(), uptime_ms=self._uptime_ms())

    def _is_date_certain(self) -> bool:
        """Whether the date is right, and clocks that are not known yet cannot change that."""
        agreed, date_ms = self.agreed(), self.date_ms()
        return (
            agreed is not None
            and abs(_distance_ms(date_ms, agreed)) <= TOLERANCE_MS
            and agreed.latest_ms - date_ms <= JUMP_MS
        )

    def _elapsed_ms(self, jump_ms: int) -> int:
        """How much time has really passed, if a majority's clocks are *jump_ms* ahead."""
        if self.stopwatch.is_complete:
            elapsed_ms = min(jump_ms, self.stopwatch.slept_ms)
            elapsed_ms += self._hidden_outage_ms(jump_ms - elapsed_ms)
        else:
            elapsed_ms = jump_ms - self._undone_ms(jump_ms)
        # A remainder within the tolerance is not worth a change of the calendar.
        return jump_ms if jump_ms - elapsed_ms <= TOLERANCE_MS else elapsed_ms

    def _undone_ms(self, jump_ms: int) -> int:
        """How much of a jump forward across an outage only undoes an earlier jump back.

        Clocks may have been set back permanently, so not every jump forward is a correction. A jump
        counts as one if it takes the clocks at least half of the way back to where they were.
        """
        sizes = (size_ms for size_ms, _ in self._set_backs() if size_ms <= 2 * jump_ms)
        return min(jump_ms, max(sizes, default=0))

    def _hidden_outage_ms(self, jump_ms: int) -> int:
        """The length of an outage that a correction of the clocks by *jump_ms* reveals.

        If the clocks are behind after an outage, they seem to have been set back by their error
        minus the outage. The size of their first error limits how much is believed, because the
        clocks may have been behind before the outage too.
        """
        undone = [(size_ms, hides) for size_ms, hides in self._set_backs() if size_ms <= jump_ms]
        if not undone:
            return 0
        largest_ms = max(size_ms for size_ms, _ in undone)
        hiding_ms = max((size_ms for size_ms, hides_outage in undone if hides_outage), default=0)
        return min(jump_ms - largest_ms, hiding_ms)

    def _set_backs(self) -> Iterator[tuple[int, bool]]:
        """For each set-back: how far the clocks are still behind, and if it may hide an outage."""
        offset_ms = self._calendar_offset_ms()
        for set_back in self._machine.set_backs:
            if set_back.offset_ms > offset_ms:
                yield set_back.offset_ms - offset_ms, set_back.hides_outage

    def _move_calendar(self, by_ms: int) -> SetCalendar | None:
        if not by_ms:
            return None
        if abs(by_ms) >= JUMP_MS:
            logger.warning(
                "the clocks of a majority were set %s by %.0f s; dates follow them, and delays and "
                "expiries keep their length",
                "forward" if by_ms > 0 else "back",
                abs(by_ms) / 1000,
            )
        self._offset_ms = self._calendar_offset_ms() + by_ms
        return SetCalendar(self._offset_ms, self._may_hide_outage(by_ms))

    def _may_hide_outage(self, by_ms: int) -> bool:
        """Whether time has passed unmeasured, and the clocks that moved *by_ms* are behind."""
        if by_ms < 0:
            return not self.stopwatch.is_complete or self.stopwatch.slept_ms >= JUMP_MS
        return not self.stopwatch.is_complete and any(self._set_backs())

    def _calendar_offset_ms(self) -> int:
        return self._machine.calendar_offset_ms if self._offset_ms is None else self._offset_ms

    def _confirmed_error_ms(self) -> int:
        """How far the cluster's calendar time is ahead of a majority's clocks; negative if behind.

        A difference is reported only after fresh readings of the clocks confirm it: the first call
        that sees it asks for them, and returns 0. With cached readings, it could seem that a
        majority of the clocks is wrong now, although they were wrong at different times.
        """
        date_ms = self.date_ms()
        if abs(_distance_ms(date_ms, self.agreed())) <= TOLERANCE_MS:
            self._asked_ms = None
            return 0
        if self._asked_ms is None:
            self._asked_ms = self._loop_ms()
            self._driver.mesh.ask_clocks()
            return 0
        error_ms = _distance_ms(date_ms, self.agreed(since_ms=self._asked_ms))
        return error_ms if abs(error_ms) > TOLERANCE_MS else 0

    def _peer_clocks(self, since_ms: int | None) -> Iterator[tuple[str, Bounds]]:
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
