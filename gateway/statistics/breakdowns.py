"""How often tasks failed, and how long they waited and ran: by type, by tenant and by queue.

A row named `plain` is a `Figures` in the form of a list, as the tables store it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from heapq import nlargest
from typing import Any

from quorate.cluster.state_machine.statistics.figures import Figures, Histogram, percentile_ms
from quorate.cluster.state_machine.statistics.queries import TableView
from quorate.cluster.state_machine.statistics.records import Key
from quorate.gateway import time_slices
from quorate.gateway.statistics.versions import change_of, newest_first
from quorate.gateway.statistics.window import Window
from quorate.protocol import types

NAMES_MAX = 10  # How many versions and queues each type or tenant has in a list of all.
_QUEUE, _NAME, _VERSION = range(3)  # The parts of a key.


class _Group:
    """The rows of one type, tenant or queue."""

    def __init__(self, name: str, window: Window, names_max: int | None) -> None:
        self.name = name
        self.queues: set[str] = set()
        self.versions: defaultdict[str, Figures] = defaultdict(Figures)
        self._steps: defaultdict[int, Figures] = defaultdict(Figures)
        self._window = window
        self._kept = slice(names_max)  # Cuts a list of names to its limit, if there is one.

    def add(self, step: int, key: Key, plain: list[Any]) -> None:
        self.queues.add(key[_QUEUE])
        self.versions[key[_VERSION]].add(plain)
        self._steps[step].add_counts(plain)

    def as_type(self) -> types.TypeFigures:
        return {
            "type": self.name,
            "queues": sorted(self.queues)[self._kept],
            **self._row(),
            "versions": [self._version(name) for name in self._listed_versions()],
            "change": change_of(self.versions, self._window),
        }

    def as_tenant(self) -> types.TenantFigures:
        return {"tenant": self.name, "queues": sorted(self.queues)[self._kept], **self._row()}

    def as_queue(self) -> types.QueueFigures:
        return {"queue": self.name, **self._row()}

    def _listed_versions(self) -> list[str]:
        """The versions that have run, and then those without attempts, each newest first."""
        refusing = [name for name, row in self.versions.items() if row.last_ms and not row.attempts]
        refusing.sort(key=lambda name: -self.versions[name].last_ms)
        return newest_first(self.versions)[self._kept] + refusing[self._kept]

    def _version(self, name: str) -> types.VersionFigures:
        row = self.versions[name]
        return {
            "code_version": name or None,
            "first_seen": self._window.format_time(row.first_ms),
            "last_seen": self._window.format_time(row.last_ms),
            **_serialize_figures(row),
        }

    def _row(self) -> types.SeriesFigures:
        steps = [self._steps[step] for step in range(self._window.steps)]
        return {
            **_serialize_figures(_sum(self.versions.values())),
            "steps": {
                "attempts": [row.attempts for row in steps],
                "failed_attempts": [row.failed_attempts for row in steps],
                "refused_starts": [row.refused_starts for row in steps],
                "run_mean_seconds": [
                    round(row.busy_ms / row.attempts / 1000, 4) if row.attempts else None
                    for row in steps
                ],
            },
        }


async def by_type(view: TableView, window: Window, limit: int) -> types.TypeStatistics:
    """Add up the table of types."""
    common, groups = await _grouped(view, window, limit, _NAME)
    return {**common, "types": await time_slices.convert_all(_Group.as_type, groups)}


async def by_tenant(view: TableView, window: Window, limit: int) -> types.TenantStatistics:
    """Add up the table of tenants."""
    common, groups = await _grouped(view, window, limit, _NAME)
    return {**common, "tenants": await time_slices.convert_all(_Group.as_tenant, groups)}


async def by_queue(view: TableView, window: Window, limit: int) -> types.QueueStatistics:
    """Add up the table of types by queue."""
    common, groups = await _grouped(view, window, limit, _QUEUE)
    return {**common, "queues": await time_slices.convert_all(_Group.as_queue, groups)}


async def _grouped(
    view: TableView, window: Window, limit: int, part: int
) -> tuple[types.Breakdown, list[_Group]]:
    """The totals, and the *limit* busiest groups of rows whose keys agree in this *part*."""
    steps = [Figures() for _ in range(window.steps)]
    counts: defaultdict[str, Figures] = defaultdict(Figures)
    async for step, rows in _periods(view, window):
        for key, plain in rows:
            steps[step].add(plain)
            counts[key[part]].add_counts(plain)
    counts.pop("", None)  # Rows without a name form no group: they are added to `other`.
    names = nlargest(limit, counts, key=lambda name: counts[name].activity)
    names_max = NAMES_MAX if view.query.name is None else None
    groups = {name: _Group(name, window, names_max) for name in names}
    other = Figures()
    # A second pass, so that versions and steps are collected only for the busiest groups.
    async for step, rows in _periods(view, window):
        for key, plain in rows:
            if group := groups.get(key[part]):
                group.add(step, key, plain)
            else:
                other.add(plain)
    common: types.Breakdown = {
        **window.serialize(view.since_ms),
        "total": _serialize_figures(_sum(steps)),
        "steps": [_serialize_figures(row) for row in steps],
        "other": _serialize_figures(other) if other.activity else None,
    }
    return common, list(groups.values())


async def _periods(
    view: TableView, window: Window
) -> AsyncIterator[tuple[int, Iterable[tuple[Key, list[Any]]]]]:
    """The step and the rows of each period in *window*. Other work may run between them."""
    for period in view.periods:
        if period.start_ms >= window.start_ms:
            yield window.step_of(period.start_ms), view.rows(period.packed)
            await time_slices.next_step()


def _sum(rows: Iterable[Figures]) -> Figures:
    total = Figures()
    for row in rows:
        total.add(row.plain)
    return total


def _serialize_figures(row: Figures) -> types.Figures:
    return {
        "completed": row.completed,
        "failed": row.failed,
        "attempts": row.attempts,
        "failed_attempts": row.failed_attempts,
        "refused_starts": row.refused_starts,
        "failure_rate": round(row.failed_attempts / row.attempts, 6) if row.attempts else None,
        "wait": _percentiles(row.waited),
        "run": _percentiles(row.ran),
        "busy_seconds": row.busy_ms / 1000,
    }


def _percentiles(histogram: Histogram) -> types.Percentiles | None:
    if not histogram:
        return None
    return {
        "median_seconds": percentile_ms(histogram, 50) / 1000,
        "p95_seconds": percentile_ms(histogram, 95) / 1000,
    }
