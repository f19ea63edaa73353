"""Reads from the statistics how long the runs of a type take, and how a queue's backlog changes."""

from __future__ import annotations

from collections.abc import Generator
from typing import Final, NamedTuple

from quorate.cluster.state_machine.read_only.problems.census import Viewpoint
from quorate.cluster.state_machine.statistics.figures import Figures, percentile_ms
from quorate.cluster.state_machine.statistics.lapses import MINUTE_MS
from quorate.cluster.state_machine.statistics.records import (
    RANGES_MS,
    SAMPLE_MS,
    Key,
    Period,
    Statistics,
    Table,
    pack,
    unpack,
)

TREND_MINUTES: Final = 5
# Shorter runs are never called slow, because a run's time includes its wait while prefetched.
SLOW_MS: Final = 500
_SLOWER_FACTOR: Final = 10
_SLOW_RUNS_MIN: Final = 3
_USUAL_RUNS_MIN: Final = 20
_NEW_NORMAL_MS: Final = 3_600_000  # After this time, slow runs are the usual ones.
_ROW_WORK: Final = 12
_BUSY_MS_INDEX: Final = 7  # Of `busy_ms` in `Figures.plain`.


class Slowdown(NamedTuple):
    """The newest runs of a type, which are far slower than the earlier ones."""

    runs: int
    since_ms: int  # Wall time.
    median_ms: int
    earlier_median_ms: int


class Runs:
    """The runs of one queue and type in the last week."""

    def __init__(self) -> None:
        self.periods: list[Figures] = []  # Newest first.
        self.total = Figures()

    def percentile_ms(self, percent: int) -> int | None:
        """None if no run has completed: the type then has no history."""
        return percentile_ms(self.total.ran, percent) if self.total.completed else None

    def longest_task_ms(self) -> int | None:
        """The longest that a task has run or repeated. None if none has completed."""
        ran_ms = self.percentile_ms(100)
        return None if ran_ms is None else max(ran_ms, self.total.repeated_ms)

    def slowdown(self, now_ms: int, running_ms: int) -> Slowdown | None:
        """Compare the newest periods that are about equally slow with the periods before them.

        *running_ms* is the age of the oldest run that has not ended.
        """
        newest_ms = percentile_ms(self.periods[0].ran, 25) if self.periods else 0
        slow, earlier = Figures(), self.periods.copy()
        # A period is about as slow if its lower quartile is at least a quarter of the newest one's.
        while earlier and 4 * percentile_ms(earlier[0].ran, 25) >= newest_ms >= SLOW_MS:
            slow.add(earlier.pop(0).plain)
        has_lasted = slow.attempts >= _SLOW_RUNS_MIN and slow.last_ms - slow.first_ms >= MINUTE_MS
        if not earlier or not has_lasted or now_ms - slow.first_ms > _NEW_NORMAL_MS:
            return None
        # The period in which the change began has runs of both sorts. It is used only if the others
        # have too few runs, and then the median takes the place of the 90th percentile.
        usual, percent = Figures(), 90
        for period in earlier[1:]:
            usual.add(period.plain)
        if usual.attempts < _USUAL_RUNS_MIN:
            usual.add(earlier[0].plain)
            percent = 50
        bound_ms = max(SLOW_MS, _SLOWER_FACTOR * percentile_ms(usual.ran, percent))
        median_ms = percentile_ms(slow.ran, 50)
        goes_on = now_ms - slow.last_ms <= MINUTE_MS or running_ms >= bound_ms
        mostly_failed = 2 * usual.completed < usual.attempts  # Such runs show no usual duration.
        if median_ms < bound_ms or not goes_on or mostly_failed:
            return None
        return Slowdown(slow.attempts, slow.first_ms, median_ms, percentile_ms(usual.ran, 50))


class Flow:
    """What happened in one queue in the last `TREND_MINUTES`."""

    def __init__(self, waiting: int) -> None:
        self.waiting = waiting  # The pending tasks now.
        # The pending tasks at the end of each earlier period, by its age. A paused queue has none.
        self.samples: dict[int, int] = {}
        self.ended = 0  # How many attempts have ended.
        self.failed = 0  # How many of them have failed.
        self.quiet_ms = TREND_MINUTES * MINUTE_MS  # No attempt has ended for at least this long.
        self.last_active_ms = 0  # The wall time at which it last had a running task.

    def waiting_before(self, minutes: int) -> int:
        """How many tasks were pending this many minutes ago."""
        ages = [age_ms for age_ms in self.samples if 0 <= age_ms - minutes * MINUTE_MS < MINUTE_MS]
        return self.samples[min(ages)] if ages else 0

    @property
    def growth(self) -> int:
        """By how many the pending tasks have grown."""
        return self.waiting - self.waiting_before(TREND_MINUTES)

    @property
    def has_stopped(self) -> bool:
        """Whether no attempt has ended for a minute, so that the earlier pace says nothing."""
        return self.quiet_ms >= MINUTE_MS

    @property
    def has_grown(self) -> bool:
        """Whether the backlog grew in each minute, and by more than random arrivals explain."""
        counts = [self.waiting_before(minutes) for minutes in range(TREND_MINUTES, 0, -1)]
        is_rising = all(0 < a < b for a, b in zip(counts, [*counts[1:], self.waiting], strict=True))
        # Random arrivals and ends have a variance of their total number, 2 * ended + growth. The
        # growth must exceed two standard deviations.
        is_clear = self.growth * self.growth > 4 * (2 * self.ended + self.growth)
        # A very slow queue never passes that test, so twice the work of that time is enough too.
        return is_rising and (is_clear or self.waiting > 2 * self.ended)

    def drained_in_ms(self) -> int | None:
        """The time until the backlog is gone, if it keeps shrinking as it has since its peak."""
        peak = max(self.samples.values(), default=0)
        age_ms = min([age for age, count in self.samples.items() if count == peak], default=0)
        is_draining = peak > self.waiting and not self.has_stopped
        return self.waiting * age_ms // (peak - self.waiting) if is_draining else None


def read_runs(view: Viewpoint, running: list[Key]) -> Generator[int, None, dict[Key, Runs]]:
    """The runs of the *running* queues and types, and of those that have just ended a slow run."""
    by_key = {key: Runs() for key in running}
    table = view.state.of(Statistics).types
    for period in _newest_first(table):
        is_recent = period.start_ms >= view.wall_ms - 2 * MINUTE_MS
        if not by_key and not is_recent:
            break
        rows, joined = unpack(period.packed), dict[Key, Figures]()
        for (queue, type_, _version), plain in rows:
            key: Key = queue, type_
            if key in by_key or (is_recent and queue and plain[_BUSY_MS_INDEX] >= SLOW_MS):
                joined.setdefault(key, Figures()).add(plain)
        for key, row in joined.items():
            if row.ran and (key in by_key or percentile_ms(row.ran, 50) >= SLOW_MS):
                runs = by_key.setdefault(key, Runs())
                runs.periods.append(row)
                runs.total.add(row.plain)
        yield len(rows) + _ROW_WORK * len(joined)
    return by_key


def read_flows(view: Viewpoint, waiting: dict[str, int]) -> Generator[int, None, dict[str, Flow]]:
    """The flow of each queue in *waiting*, which has their current numbers of pending tasks."""
    flows = {name: Flow(count) for name, count in waiting.items()}
    if not flows:
        return flows
    for period in _newest_first(view.state.of(Statistics).queues):
        end_ms = period.start_ms + SAMPLE_MS
        age_ms = view.wall_ms - end_ms
        if age_ms >= (TREND_MINUTES + 1) * MINUTE_MS:
            break
        rows = unpack(period.packed)
        for (name, _, _), plain in rows:
            if (flow := flows.get(name)) is not None:
                row = Figures()
                row.add_counts(plain)
                if age_ms < TREND_MINUTES * MINUTE_MS:
                    flow.ended += row.attempts
                    flow.failed += row.failed_attempts
                if row.attempts:
                    flow.quiet_ms = min(flow.quiet_ms, age_ms)
                if row.oldest_ms:
                    flow.samples[age_ms] = row.waiting
                if row.attempts or row.running:
                    flow.last_active_ms = max(flow.last_active_ms, end_ms)
        yield 2 * len(rows)
    return flows


def _newest_first(table: Table) -> list[Period]:
    """Periods that cover the table's whole time span: the shortest ones that it still has."""
    periods: list[Period] = []
    end_ms = 0
    # Go from the coarsest tier to the finest. Each covers the time that the next finer one lacks.
    for tier in range(len(table.tiers) - 1, -1, -1):
        last_ms = table.open_ms - (RANGES_MS[tier - 1] if tier else 0)
        for period in table.tiers[tier]:
            if end_ms <= period.start_ms <= last_ms:
                periods.append(period)
                end_ms = period.start_ms + table.steps_ms[tier]
    return [Period(table.open_ms, 0, pack(table.open)), *reversed(periods)]
