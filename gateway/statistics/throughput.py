"""How many tasks came, waited, ran and ended: in all queues together, and in the busiest."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable

from quorate.cluster.state_machine.statistics.figures import Figures
from quorate.cluster.state_machine.statistics.queries import TableView
from quorate.cluster.state_machine.statistics.records import SAMPLE_MS, Period
from quorate.gateway import time_slices
from quorate.gateway.statistics.window import Window
from quorate.protocol import types


class _Series:
    """The figures of one queue, or of all."""

    def __init__(self) -> None:
        self.steps: defaultdict[int, Figures] = defaultdict(Figures)
        self.now = Figures()


async def summarize(view: TableView, window: Window, limit: int) -> types.Statistics:
    """Add up the table of queues."""
    # The current load counts as one more sample of the open period. If that period lies before the
    # last step, nothing has happened since, so the same load holds for the last step too.
    periods = (*view.periods, Period(view.periods[-1].start_ms, samples=1, packed=view.sample))
    if window.step_of(periods[-1].start_ms) < window.steps - 1:
        periods += (Period(window.now_ms, samples=1, packed=view.sample),)
    total = _Series()
    samples: Counter[int] = Counter()
    totals: defaultdict[str, Figures] = defaultdict(Figures)
    for period in periods:
        await time_slices.next_step()
        step = window.step_of(period.start_ms)
        samples[step] += period.samples
        for (queue, _, _), plain in view.rows(period.packed):
            total.steps[step].add_counts(plain)
            # The row without a queue sums those that did not fit. Negative steps are before the
            # window, and serve to compare with the previous one.
            if queue and step >= 0:
                totals[queue].add_counts(plain)
    names = sorted(totals, key=lambda name: (-totals[name].activity, name))[:limit]
    queues = await _series_of(names, view, periods, window)
    for (queue, _, _), plain in view.rows(view.sample):
        total.now.add_counts(plain)
        if queue in queues:
            queues[queue].now.add_counts(plain)
    chart = _Chart(window, window.step_of(view.since_ms), samples)
    has_previous = view.since_ms <= window.start_ms - window.range_ms
    return {
        **window.serialize(view.since_ms),
        "steps": chart.all_steps(total),
        "now": _now(total.now),
        "totals": _totals(total, range(window.steps)),
        "previous": _previous(total, window) if has_previous else None,
        "queues": await time_slices.convert_all(
            lambda name: chart.queue(name, queues[name]), names
        ),
        "other_queues": len(totals) - len(names),
    }


async def _series_of(
    names: Iterable[str], view: TableView, periods: Iterable[Period], window: Window
) -> dict[str, _Series]:
    queues = {name: _Series() for name in names}
    for period in periods:
        await time_slices.next_step()
        step = window.step_of(period.start_ms)
        for (queue, _, _), plain in view.rows(period.packed):
            if queue in queues:
                queues[queue].steps[step].add_counts(plain)
    return queues


class _Chart:
    """Turns a series into lists with a value for each step."""

    def __init__(self, window: Window, first_step: int, samples: Counter[int]) -> None:
        self._window = window
        self._first_step = first_step  # In which the cluster began to count.
        self._samples = samples

    def all_steps(self, series: _Series) -> types.ThroughputSeries:
        return {
            "submitted": self._counts(series, "submitted"),
            "completed": self._counts(series, "completed"),
            "failed": self._counts(series, "failed"),
            "failed_attempts": self._counts(series, "failed_attempts"),
            "waiting": self._means(series, "waiting"),
            "running": self._means(series, "running"),
            "oldest_seconds": self._filled(
                {step: series.steps[step].oldest_ms / 1000 for step in self._samples}
            ),
        }

    def queue(self, name: str, series: _Series) -> types.QueueThroughput:
        return {
            "queue": name,
            "totals": _totals(series, range(self._window.steps)),
            "now": _now(series.now),
            "steps": {
                "completed": self._counts(series, "completed"),
                "waiting": self._means(series, "waiting"),
            },
        }

    def _counts(self, series: _Series, name: str) -> list[int | None]:
        return [
            None if step < self._first_step else getattr(series.steps[step], name)
            for step in range(self._window.steps)
        ]

    def _means(self, series: _Series, name: str) -> list[float | None]:
        sampled = self._samples.items()
        return self._filled(
            {step: round(getattr(series.steps[step], name) / count, 2) for step, count in sampled}
        )

    def _filled(self, sampled: dict[int, float]) -> list[float | None]:
        """The value of each step, also of the steps that have no samples.

        Such a step had no log entries, so the last sample before it still held. That sample is
        known only if its step had a single sample, or if all its samples were 0.
        """
        values: list[float | None] = []
        held = sampled.get(max((step for step in sampled if step < 0), default=-1))
        for step in range(self._window.steps):
            if step in sampled:
                held = sampled[step]
            elif held and self._window.step_ms != SAMPLE_MS:
                held = None
            values.append(held)
        return values


def _previous(series: _Series, window: Window) -> types.Totals:
    """The totals of the previous window, which includes a part of this window's first step."""
    whole = _totals(series, range(1 - window.steps, 0))
    first = series.steps[0]
    share = window.now_ms % window.step_ms / window.step_ms
    return {
        "submitted": whole["submitted"] + round(first.submitted * share),
        "completed": whole["completed"] + round(first.completed * share),
        "failed": whole["failed"] + round(first.failed * share),
        "failed_attempts": whole["failed_attempts"] + round(first.failed_attempts * share),
    }


def _totals(series: _Series, steps: range) -> types.Totals:
    rows = [row for step, row in series.steps.items() if step in steps]
    return {
        "submitted": sum(row.submitted for row in rows),
        "completed": sum(row.completed for row in rows),
        "failed": sum(row.failed for row in rows),
        "failed_attempts": sum(row.failed_attempts for row in rows),
    }


def _now(row: Figures) -> types.Load:
    return {"waiting": row.waiting, "running": row.running, "oldest_seconds": row.oldest_ms / 1000}
