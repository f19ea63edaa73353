"""Checks that dates and delays are correct, even if a minority of the nodes has wrong clocks.

The date is the state machine's wall time plus its calendar offset. It must never be ahead of the
real (simulated) time, and delays must never end early. At the end of the run the date must be
correct, even if there was no leader for some time. While the clocks of a majority are wrong, the
cluster cannot know the correct time. After such a period, only the date at the end of the run is
checked.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from quorate.cluster.state_machine.calendar import DATES_FROM
from quorate.cluster.state_machine.machine import StateMachine

TOLERANCE_MS = 3_000  # With slow links, the state machine's clock can lag by this much.
# How long the state machine's clock may stay wrong after the hosts' clocks are corrected.
SETTLED_MS = 3_000


class Moment(NamedTuple):
    """When an entry was applied, in real time and on the state machine's clock."""

    real_ms: int
    state_ms: int


class Timekeeping:
    """Compares the state machine's clock with the real time, entry by entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine  # The caller applies the log to this machine.
        self._base: Moment | None = None  # When the first entry with a correct date was applied.
        self._was_unknowable = False
        # The time since which a majority of the clocks has been correct.
        self._is_known_since_ms: int | None = None
        self._late_ms = 0

    def after(self, real_ms: int, *, are_clocks_right: bool) -> Iterator[tuple[str, str]]:
        """Check the time of the entry that was applied at *real_ms*."""
        machine = self._machine
        if not are_clocks_right:
            self._was_unknowable = True
            self._is_known_since_ms = None
        elif self._is_known_since_ms is None:
            self._is_known_since_ms = real_ms
        date_ms = machine.wall_time_ms + machine.calendar_offset_ms
        self._late_ms = real_ms - date_ms
        if machine.version < DATES_FROM or self._was_unknowable:
            return
        if self._base is None:
            if abs(self._late_ms) < TOLERANCE_MS:
                self._base = Moment(real_ms, machine.wall_time_ms)
            return
        if -self._late_ms > TOLERANCE_MS:
            yield (
                "dates do not run ahead",
                f"the cluster's date is {-self._late_ms} ms ahead at entry {machine.applied_index}",
            )
        passed_ms = real_ms - self._base.real_ms
        counted_ms = machine.wall_time_ms - self._base.state_ms
        if counted_ms > passed_ms + TOLERANCE_MS:
            yield (
                "delays are not cut short",
                f"the cluster's clock advanced {counted_ms} ms in {passed_ms} ms of real time",
            )

    def finished(self) -> Iterator[tuple[str, str]]:
        """Check the date at the end of the run, when all nodes are connected again."""
        since_ms = self._is_known_since_ms
        date_ms = self._machine.wall_time_ms + self._machine.calendar_offset_ms
        real_ms = date_ms + self._late_ms
        is_known = since_ms is not None and real_ms - since_ms > SETTLED_MS
        if self._machine.version >= DATES_FROM and is_known and abs(self._late_ms) > TOLERANCE_MS:
            yield "the date is correct at the end", f"the date is {self._late_ms} ms behind"
