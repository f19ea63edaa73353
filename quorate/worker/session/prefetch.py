"""Decides how many tasks a worker prefetches, based on how long its handlers took.

A prefetched task waits in the worker until a slot is free. This module reads no clock: the session
measures the durations.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.constants import ASYNC_SLOTS
from quorate.worker.session.slots import Slots

# The worker asks for as many tasks as it can start in this time. The results of half of them share
# a log entry, which costs the nodes as much as dozens of tasks.
WORK_SECONDS: Final = 0.2
# If a prefetched task has waited this long, all prefetched tasks go back to the cluster.
WAIT_SECONDS_MAX: Final = 0.4
# The longest average run. From `ASYNC_SLOTS` on, some slot is soon free, and it is `WORK_SECONDS`.
RUN_SECONDS_MAX: Final = 0.1
# The cluster takes longer to replace a batch than a task, so the time of a batch counts less.
BATCH_WEIGHT: Final = 0.6
# A worker prefetches only after this many measured runs. A type that has been too slow needs as
# many of its own. For any other type one is enough, so that hundreds of types are soon known.
RUNS_MIN: Final = 16
TASKS_MAX: Final = 512
_GROWTH: Final = 4  # The worker asks for at most this many tasks for each run that it has measured.


class _RunTimes:
    """The count and total time of one task type's runs since its prefetch count was computed."""

    __slots__ = ("count", "seconds")

    def __init__(self) -> None:
        self.count = 0
        self.seconds = 0.0


class Prefetcher:
    """How many tasks of each type the worker wants to hold in addition to those that it runs."""

    def __init__(self, slots: Slots, *, is_enabled: bool = True) -> None:
        self.counts: dict[str, int] = {}
        # Whether `counts` has changed since it was last sent to the cluster.
        self.has_changed = False
        self._is_enabled = is_enabled
        self._measured = 0  # The runs of all types.
        self._slow: set[str] = set()  # The types whose last runs were too long to prefetch.
        self._slots = slots
        self._runs: dict[str, _RunTimes] = {}

    def measure(self, type_: str, seconds: float, *, is_batch: bool = False) -> None:
        """Count a run that took *seconds*. With enough runs, compute its type's count anew."""
        if not self._is_enabled:
            return
        runs = self._runs.get(type_)
        if runs is None:
            runs = self._runs[type_] = _RunTimes()
        runs.count += 1
        self._measured += 1
        runs.seconds += seconds * BATCH_WEIGHT if is_batch else seconds
        before = self.counts.get(type_, 0)
        # Enough means as many runs as are prefetched, unless they already exceed the time for all.
        slots = self._slots.count_for(type_)
        is_slower = before > 0 and runs.seconds > WORK_SECONDS * slots
        needed = max(before, RUNS_MIN) if before or type_ in self._slow else 1
        if not is_slower and (runs.count < needed or self._measured < RUNS_MIN):
            return
        del self._runs[type_]
        tasks = self._tasks_for(runs, before, slots)
        if not tasks:
            self.counts.pop(type_, None)
            self._slow.add(type_)
        else:
            self.counts[type_] = tasks
            self._slow.discard(type_)
        self.has_changed |= self.counts.get(type_, 0) != before

    def forget(self) -> None:
        """Keep only which types are slow, and stop prefetching until new runs are measured."""
        self.has_changed |= bool(self.counts)
        self.counts.clear()
        self._runs.clear()
        self._measured = 0

    def _tasks_for(self, runs: _RunTimes, before: int, slots: int) -> int:
        mean_seconds = max(runs.seconds / runs.count, 1e-6)  # Never 0, which it divides by.
        if mean_seconds > (RUN_SECONDS_MAX if slots < ASYNC_SLOTS else WORK_SECONDS):
            return 0
        fitting = int(WORK_SECONDS * slots / mean_seconds)
        # `fitting` is how many tasks the worker can start in that time. Each change of the
        # prefetch count must be sent to the cluster. To keep changes rare although run times vary,
        # ask for fewer than `fitting` tasks, and keep the old count if it is close enough.
        if fitting // 2 <= before <= fitting:
            return before
        return min(fitting * 3 // 4, self._measured * _GROWTH, TASKS_MAX)
