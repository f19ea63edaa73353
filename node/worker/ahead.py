"""Decides how many tasks a worker leases ahead, based on how long its handlers took.

A task that is *leased ahead* waits in the worker until a slot is free. This module reads no clock:
the session measures the durations.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.model import AHEAD_TYPES_MAX

WORK_SECONDS: Final = 0.05  # The worker asks for as many tasks as it can start in this time.
WAIT_SECONDS_MAX: Final = 0.1  # If a task has waited this long, all waiting tasks are returned.
RUN_SECONDS_MAX: Final = 0.025  # Types that take longer on average are not leased ahead.
RUNS_MIN: Final = 16  # A type is leased ahead only after this many runs.
TASKS_MAX: Final = 512
_GROWTH: Final = 4  # The worker asks for at most this many tasks for each run that it has measured.


class _Runs:
    """The runs of one task type since `Ahead` last calculated how many of these tasks to lease."""

    __slots__ = ("count", "seconds")

    def __init__(self) -> None:
        self.count = 0
        self.seconds = 0.0


class Ahead:
    """How many tasks of each type the worker wants to hold in addition to those that it runs."""

    def __init__(self, slots: int, *, is_enabled: bool = True) -> None:
        self.wanted: dict[str, int] = {}
        self.has_changed = False  # Whether `wanted` differs from the last offer.
        self._is_enabled = is_enabled
        self._slots = slots
        self._runs: dict[str, _Runs] = {}

    def measure(self, type_: str, seconds: float) -> None:
        """Count a run that took *seconds*."""
        if not self._is_enabled:
            return
        runs = self._runs.get(type_)
        if runs is None:
            runs = self._runs[type_] = _Runs()
        runs.count += 1
        runs.seconds += seconds
        before = self.wanted.get(type_, 0)
        is_slower = before > 0 and runs.seconds > WORK_SECONDS * self._slots
        if not is_slower and (runs.count < before or runs.count < RUNS_MIN):
            return
        del self._runs[type_]
        tasks = self._tasks_for(runs, before)
        if not tasks:
            self.wanted.pop(type_, None)
        elif before or len(self.wanted) < AHEAD_TYPES_MAX:
            self.wanted[type_] = tasks
        self.has_changed |= self.wanted.get(type_, 0) != before

    def forget(self) -> None:
        """Discard all measurements, and lease no tasks ahead until new runs are measured."""
        self.has_changed |= bool(self.wanted)
        self.wanted.clear()
        self._runs.clear()

    def _tasks_for(self, runs: _Runs, before: int) -> int:
        mean_seconds = max(runs.seconds / runs.count, 1e-6)
        if mean_seconds > RUN_SECONDS_MAX:
            return 0
        fitting = int(WORK_SECONDS * self._slots / mean_seconds)
        # Each change of the number needs a new offer. To keep changes rare although durations vary,
        # ask for fewer tasks than fit, and keep the old number if it is close enough.
        if fitting // 2 <= before <= fitting:
            return before
        return min(fitting * 3 // 4, runs.count * _GROWTH, TASKS_MAX)
