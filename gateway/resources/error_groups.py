"""`/tasks/errors`: failed or paused tasks, grouped by their errors.

The state machine reports *shares*: failed tasks of one queue that have the same cause. A cause is
an error *group* and a *variant* of it, such as a status code. This module adds up the shares.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from heapq import nlargest
from itertools import chain, pairwise
from operator import attrgetter
from typing import NamedTuple

from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses, Share
from quorate.cluster.state_machine.records.error_patterns import shortened
from quorate.gateway import time_slices
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.redaction import readable_queues
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.resources import task_filters
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.resources.tasks import FORCE
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms

resource = Resource("/tasks")

CAUSES_MAX = 20_000  # The tasks with further causes count as `others`.
INTERVALS = 60  # The number of intervals in a group's histogram, which responses call `steps`.
_STEP_MINUTES = (1, 2, 5, 10, 15, 30, 60, 180, 360, 720, 1_440, 10_080)
# How many variants, types and tenants a group lists. A response's only group lists more.
LISTED, LISTED_ALONE = 5, 50
_DETAILED_MAX = 100  # Later groups list one of each, which keeps the response small.

FAILED_CHILDREN = Field(
    "children",
    FORCE.check,
    "`true`: instead of dead letters, the failed children of unfinished or failed workflows, and"
    " those that owe a compensation.",
)
# Each choice maps to the attribute of `_Group` and `_Variant` by which they are sorted.
SORT = Field(
    "sort",
    field_types.one_of({"count": "count", "first": "began_ms", "last": "last"}),
    "Which groups come first: the largest (`count`, the default), those with the newest variant"
    " (`first`), or those that occurred most recently (`last`).",
)
_LISTING = task_filters.filter_query(
    *task_filters.WITHOUT_STATUS, FAILED_CHILDREN, SORT, queries.LIMIT, *queries.FRESHNESS
)


class _Variant:
    """The sum of the shares with one cause. Extending lists is much faster than counting."""

    __slots__ = ("last", "queues", "tenants", "times", "types")

    def __init__(self) -> None:
        self.last = (0, "", "")  # The time, task id and error of the latest failure.
        self.queues: set[str] = set()
        self.times: list[int] = []
        self.types: list[str] = []
        self.tenants: list[str | None] = []

    def add(self, share: Share) -> None:
        queue, _, last, times, type_names, tenants = share
        if last > self.last:
            self.last = last
        self.queues.add(queue)
        self.times += times
        self.types += type_names
        self.tenants += tenants

    @property
    def count(self) -> int:
        return len(self.times)

    @property
    def began_ms(self) -> int:
        return self.times[0]  # `_Group.add` has sorted the times.


class _Group:
    """The variants of one group."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.variants: dict[str, _Variant] = {}
        self.count = 0
        self.first_ms = 0  # The time of the first failure.
        self.began_ms = 0  # The time at which the newest variant first occurred.
        self.last = (0, "", "")

    def add(self, name: str, variant: _Variant) -> None:
        """Add a finished *variant*, and sort its times in place."""
        variant.times.sort()
        self.variants[name] = variant
        self.first_ms = min(self.first_ms, variant.times[0]) if self.count else variant.times[0]
        self.began_ms = max(self.began_ms, variant.began_ms)
        self.count += variant.count
        self.last = max(self.last, variant.last)


class _Sums:
    """Sums shares by cause. Queues whose content a monitor may read get separate groups."""

    def __init__(self) -> None:
        self.total = 0
        self._readable = readable_queues()
        self._variants: dict[tuple[str, str, bool], _Variant] = {}

    def add(self, shares: list[Share]) -> None:
        variants, readable = self._variants, self._readable
        self.total += sum([len(share.times) for share in shares])
        for share in shares:
            is_readable = bool(readable) and matches(readable, share.queue)
            key = share.cause.group, share.cause.variant, is_readable
            if (variant := variants.get(key)) is None:
                if len(variants) >= CAUSES_MAX:
                    continue
                variant = variants[key] = _Variant()
            variant.add(share)

    async def groups(self) -> list[_Group]:
        groups: dict[tuple[str, bool], _Group] = {}
        for (name, variant_name, is_readable), variant in self._variants.items():
            await time_slices.next_step()
            group = groups.setdefault((name, is_readable), _Group(name))
            group.add(variant_name, variant)
        return list(groups.values())


class _Period(NamedTuple):
    """The intervals of the histograms. They reach back to the first failure."""

    until_ms: int  # Calendar time.
    step_ms: int
    calendar_offset_ms: int

    @classmethod
    def of(cls, groups: list[_Group], calendar_offset_ms: int) -> _Period:
        now_ms = wall_ms()
        first_ms = min([group.first_ms + calendar_offset_ms for group in groups], default=now_ms)
        minutes_min = (now_ms - first_ms) / 60_000 / (INTERVALS - 1)
        long_enough = (minutes for minutes in _STEP_MINUTES if minutes >= minutes_min)
        step_ms = 60_000 * next(long_enough, _STEP_MINUTES[-1])
        return cls((now_ms // step_ms + 1) * step_ms, step_ms, calendar_offset_ms)

    def histogram(self, times: list[int]) -> list[int]:
        """Count *times* by interval. The last has no end, because this node's clock may be slow."""
        end = self.until_ms - self.calendar_offset_ms
        starts = range(end - INTERVALS * self.step_ms, end, self.step_ms)
        places = [*map(partial(bisect_left, times), starts), len(times)]
        return [after - before for before, after in pairwise(places)]


@resource.get("/errors", roles=MONITOR, scope=OWN_QUEUES, query=_LISTING)
async def list_error_groups(call: Call, fields: FieldValues) -> Reply[types.ErrorGroups]:
    """Group failed tasks of all types by error, and each group by step, status code or name.

    With `paused=true`, it groups the workflows with a paused step and the paused children instead.
    """
    service, reading, caller = call.service, queries.reading_of(fields), current_caller()
    query = ListCauses(
        task_filters.filter_of(fields), of_children=fields.get(FAILED_CHILDREN, False)
    )
    request = query, fields.get(SORT, "count"), queries.limit_of(fields)
    compute = partial(_group_errors, service, end_of_search(), *request)
    start = await service.read(GetEventSpan(), reading)
    # Equal requests share one search, but only if their callers see the same queues.
    key = request, None if caller is None else caller.queues, readable_queues()
    response = await service.shared_reads.get(key, start.index, compute)
    return Reply(response, headers=read_headers(start, reading))


async def _add_up(service: Service, until: float, query: ListCauses) -> tuple[_Sums, int]:
    """The sums of all steps of *query*, and the calendar's offset."""
    result = await next_step(service, query, 0, until)
    sums = _Sums()
    sums.add(result.value.shares)
    while result.value.next is not None:
        query = replace(query, cursor=result.value.next)
        result = await next_step(service, query, result.index, until)
        sums.add(result.value.shares)
    return sums, result.value.calendar_offset_ms


async def _group_errors(
    service: Service, until: float, query: ListCauses, sort: str, limit: int
) -> types.ErrorGroups:
    sums, calendar_offset_ms = await _add_up(service, until, query)
    groups = nlargest(limit, await sums.groups(), key=attrgetter(sort, "last"))
    period = _Period.of(groups, calendar_offset_ms)
    listed_max = LISTED_ALONE if len(groups) == 1 else LISTED
    response: types.ErrorGroups = {
        "groups": [
            await _serialize_group(group, period, sort, listed_max if rank < _DETAILED_MAX else 1)
            for rank, group in enumerate(groups)
        ],
        "count": len(groups),
        "others": sums.total - sum(group.count for group in groups),
        "until": timestamps.format_ms(period.until_ms),
        "step_seconds": period.step_ms // 1000,
    }
    if not query.filter.has_pause:
        of_paused = replace(query, filter=query.filter._replace(has_pause=True))
        paused, _ = await _add_up(service, until, of_paused)
        if paused.total:
            response["paused"] = paused.total
    return response


async def _serialize_group(
    group: _Group, period: _Period, sort: str, limit: int
) -> types.ErrorGroup:
    variants = group.variants
    totals = await _figures(list(variants.values()), period, limit)
    rows: list[types.ErrorVariant] = []
    for name in nlargest(limit, variants, key=lambda name: getattr(variants[name], sort)):
        figures = totals if len(variants) == 1 else await _figures([variants[name]], period, limit)
        rows.append({"error_variant": name, **figures})
    return {"error_group": group.name, **totals, "variant_count": len(variants), "variants": rows}


async def _figures(variants: list[_Variant], period: _Period, limit: int) -> types.ErrorFigures:
    await time_slices.next_step()
    times = sorted(chain.from_iterable(variant.times for variant in variants))
    by_type = await _count_names(variant.types for variant in variants)
    by_tenant = await _count_names(variant.tenants for variant in variants)
    last_ms, task_id, error = max(variant.last for variant in variants)
    return {
        "count": len(times),
        "first_at": timestamps.format_ms(times[0] + period.calendar_offset_ms),
        "last_at": timestamps.format_ms(last_ms + period.calendar_offset_ms),
        "last_task_id": task_id,
        "last_error": shortened(error),
        "queues": sorted(set().union(*[variant.queues for variant in variants])),
        "type_count": len(by_type),
        "types": [{"name": name, "count": count} for name, count in by_type.most_common(limit)],
        "tenant_count": len(by_tenant),
        "tenants": [{"name": name, "count": count} for name, count in by_tenant.most_common(limit)],
        "steps": period.histogram(times),
    }


async def _count_names(lists: Iterable[Iterable[str | None]]) -> Counter[str]:
    await time_slices.next_step()
    return Counter(filter(None, chain.from_iterable(lists)))
