"""How often tasks failed, and how long they waited and ran: by type, by tenant and by queue."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from heapq import nlargest
from typing import Annotated, Any, TypedDict

from quorate.cluster.state_machine.records.figures import Figures, Histogram, percentile_ms
from quorate.cluster.state_machine.records.statistics import Key
from quorate.cluster.state_machine.statistics.queries import TableView
from quorate.gateway import time_slices
from quorate.gateway.schema.responses import Count, Seconds, Time
from quorate.gateway.statistics.versions import Change, change_of, newest_first
from quorate.gateway.statistics.window import ShownWindow, Window

NAMES_MAX = 10  # How many versions and queues of one type or tenant are shown.
_QUEUE, _NAME, _VERSION = range(3)  # The parts of a key.


class _Percentiles(TypedDict):
    median_seconds: Seconds
    p95_seconds: Seconds


class _Figures(TypedDict):
    completed: Count
    failed: Annotated[Count, "Tasks that have failed for good, without children."]
    attempts: Annotated[Count, "Runs that have completed or failed."]
    failed_attempts: Count
    failure_rate: Annotated[float | None, "`failed_attempts` divided by `attempts`."]
    wait: Annotated[_Percentiles | None, "From being ready until a worker got the task."]
    run: Annotated[_Percentiles | None, "From then until the attempt ended."]
    busy_seconds: Annotated[Seconds, "The sum of the run times."]


class _Steps(TypedDict):
    attempts: list[Count]
    failed_attempts: list[Count]
    run_mean_seconds: list[Seconds | None]


class _Row(_Figures):
    steps: _Steps


class _Version(_Figures):
    code_version: str | None
    first_seen: Time
    last_seen: Time


class _Type(_Row):
    type: str
    queues: list[str]
    versions: Annotated[list[_Version], "The newest first."]
    change: Annotated[Change | None, "The first of `versions` against the second."]


class _Tenant(_Row):
    tenant: str
    queues: list[str]


class _Queue(_Row):
    queue: str


class _Breakdown(ShownWindow):
    total: _Figures
    steps: Annotated[list[_Figures], "`total` for each step."]
    other: Annotated[_Figures | None, "What is beyond `limit`, or was not counted by name."]


class TypeStatisticsResponse(_Breakdown):
    types: list[_Type]


class TenantStatisticsResponse(_Breakdown):
    tenants: list[_Tenant]


class QueueStatisticsResponse(_Breakdown):
    queues: list[_Queue]


class _Group:
    """The rows of one type, tenant or queue."""

    def __init__(self, name: str, window: Window) -> None:
        self.name = name
        self.queues: set[str] = set()
        self.versions: defaultdict[str, Figures] = defaultdict(Figures)
        self._steps: defaultdict[int, Figures] = defaultdict(Figures)
        self._window = window

    def add(self, step: int, key: Key, plain: list[Any]) -> None:
        self.queues.add(key[_QUEUE])
        self.versions[key[_VERSION]].add(plain)
        self._steps[step].add_counts(plain)

    def as_type(self) -> _Type:
        return {
            "type": self.name,
            "queues": sorted(self.queues)[:NAMES_MAX],
            **self._row(),
            "versions": [self._version(name) for name in newest_first(self.versions)[:NAMES_MAX]],
            "change": change_of(self.versions, self._window),
        }

    def as_tenant(self) -> _Tenant:
        return {"tenant": self.name, "queues": sorted(self.queues)[:NAMES_MAX], **self._row()}

    def as_queue(self) -> _Queue:
        return {"queue": self.name, **self._row()}

    def _version(self, name: str) -> _Version:
        row = self.versions[name]
        return {
            "code_version": name or None,
            "first_seen": self._window.written(row.first_ms),
            "last_seen": self._window.written(row.last_ms),
            **_shown(row),
        }

    def _row(self) -> _Row:
        steps = [self._steps[step] for step in range(self._window.steps)]
        return {
            **_shown(_sum(self.versions.values())),
            "steps": {
                "attempts": [row.attempts for row in steps],
                "failed_attempts": [row.failed_attempts for row in steps],
                "run_mean_seconds": [
                    round(row.busy_ms / row.attempts / 1000, 4) if row.attempts else None
                    for row in steps
                ],
            },
        }


async def by_type(view: TableView, window: Window, limit: int) -> TypeStatisticsResponse:
    """Add up the table of types."""
    common, groups = await _grouped(view, window, limit, _NAME)
    return {**common, "types": await time_slices.each(_Group.as_type, groups)}


async def by_tenant(view: TableView, window: Window, limit: int) -> TenantStatisticsResponse:
    """Add up the table of tenants."""
    common, groups = await _grouped(view, window, limit, _NAME)
    return {**common, "tenants": await time_slices.each(_Group.as_tenant, groups)}


async def by_queue(view: TableView, window: Window, limit: int) -> QueueStatisticsResponse:
    """Add up the table of types by queue."""
    common, groups = await _grouped(view, window, limit, _QUEUE)
    return {**common, "queues": await time_slices.each(_Group.as_queue, groups)}


async def _grouped(
    view: TableView, window: Window, limit: int, part: int
) -> tuple[_Breakdown, list[_Group]]:
    """The totals, and the *limit* busiest groups of rows whose keys agree in this *part*."""
    steps = [Figures() for _ in range(window.steps)]
    counts: defaultdict[str, Figures] = defaultdict(Figures)
    async for step, rows in _periods(view, window):
        for key, plain in rows:
            steps[step].add(plain)
            counts[key[part]].add_counts(plain)
    counts.pop("", None)
    names = nlargest(limit, counts, key=lambda name: counts[name].activity)
    groups = {name: _Group(name, window) for name in names}
    other = Figures()
    async for step, rows in _periods(view, window):
        for key, plain in rows:
            if group := groups.get(key[part]):
                group.add(step, key, plain)
            else:
                other.add(plain)
    common: _Breakdown = {
        **window.shown(view.since_ms),
        "total": _shown(_sum(steps)),
        "steps": [_shown(row) for row in steps],
        "other": _shown(other) if other.activity else None,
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


def _shown(row: Figures) -> _Figures:
    return {
        "completed": row.completed,
        "failed": row.failed,
        "attempts": row.attempts,
        "failed_attempts": row.failed_attempts,
        "failure_rate": round(row.failed_attempts / row.attempts, 6) if row.attempts else None,
        "wait": _percentiles(row.waited),
        "run": _percentiles(row.ran),
        "busy_seconds": row.busy_ms / 1000,
    }


def _percentiles(histogram: Histogram) -> _Percentiles | None:
    if not histogram:
        return None
    return {
        "median_seconds": percentile_ms(histogram, 50) / 1000,
        "p95_seconds": percentile_ms(histogram, 95) / 1000,
    }
