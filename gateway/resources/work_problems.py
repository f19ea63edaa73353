"""`/statistics/problems` and `/statistics/waiting`: what is wrong, and why tasks wait."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from heapq import nlargest
from typing import TypeVar

from prometheus_client.core import Metric

from quorate.base.errors import QuorateError
from quorate.cluster.state_machine.queries import EXAMINED_MAX
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.read_only.problems.census import Census, Tally
from quorate.cluster.state_machine.read_only.problems.queries import (
    CountTroubles,
    CountWaiting,
    Waits,
)
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.symptoms import (
    DEAD_LETTERS,
    FAILED_CHILDREN,
    GetSymptoms,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.gateway import time_slices
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.problems import listing
from quorate.gateway.problems.incidents import Incidents
from quorate.gateway.resources.search_steps import end_of_search, next_step, run_count
from quorate.gateway.resources.task_filters import QUEUE
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import STALE, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation.fields import FieldValues

T = TypeVar("T")

resource = Resource("/statistics")
_get = partial(resource.get, roles=MONITOR, scope=OWN_QUEUES)

LIMIT = 10
_INCIDENT_MS = 86_400_000  # Older failures belong to no incident.
_OBSERVE_SECONDS = 10.0
_SCRAPE_SECONDS = 5.0  # Half of the time for which Prometheus waits by default.


@_get("/problems", query=queries.fields_query(queries.LIMIT, *queries.FRESHNESS))
async def list_work_problems(call: Call, fields: FieldValues) -> Reply[types.WorkProblems]:
    """List the problems of tasks, queues, schedules and workers, the most serious first."""
    return await _reply(call, fields, _find_problems, queries.limit_of(fields, LIMIT))


@_get("/waiting", query=queries.fields_query(QUEUE, queries.LIMIT, *queries.FRESHNESS))
async def get_waiting_tasks(call: Call, fields: FieldValues) -> Reply[types.WaitingTasks]:
    """Count the pending tasks by what they wait for, and by tenant."""
    limit = queries.limit_of(fields, LIMIT)
    return await _reply(call, fields, _count_waiting, fields.get(QUEUE, None), limit)


@resource.metrics
async def _metrics(service: Service) -> list[Metric]:
    """Give up if the count takes too long, so that the other metrics still arrive."""
    try:
        async with asyncio.timeout(_SCRAPE_SECONDS):
            return [listing.metric(await _compute_shared(service, STALE, _find_problems, LIMIT))]
    except (TimeoutError, Problem):
        return []


async def observe_progress(service: Service) -> None:
    """Observe progress regularly, so that the list of problems is right even if rarely read."""
    query = CountTroubles(observations=service.observations, only_observes=True)
    while True:
        await asyncio.sleep(_OBSERVE_SECONDS)
        if service.readiness.has_caught_up and not service.replica.is_out:
            with suppress(Problem, QuorateError):
                await run_count(service, query, end_of_search())


async def _reply(
    call: Call, fields: FieldValues, compute: Callable[..., Awaitable[T]], *arguments: object
) -> Reply[T]:
    reading = queries.reading_of(fields)
    start = await call.service.read(GetEventSpan(), reading)
    response = await _compute_shared(call.service, reading, compute, *arguments)
    return Reply(response, headers=read_headers(start, reading))


async def _compute_shared(
    service: Service, reading: Reading, compute: Callable[..., Awaitable[T]], *arguments: object
) -> T:
    """Run *compute*. If there are many tasks, stale reads reuse its result for a while."""
    tasks = sum(service.replica.machine.state.tables.tally.by_status.values())
    may_reuse = tasks > EXAMINED_MAX and reading.consistency is STALE.consistency
    key = compute, arguments, reading, renewed_caller()
    work = partial(compute, service, *arguments)
    return await service.costly_counts.get(key, work, may_reuse=may_reuse)


async def _find_problems(service: Service, limit: int) -> types.WorkProblems:
    until, incidents = end_of_search(), Incidents()
    census = await run_count(service, CountTroubles(observations=service.observations), until)
    now_ms, offset_ms = census.view.wall_ms, service.replica.machine.calendar_offset_ms
    for key, group in census.result.retrying.items():
        await time_slices.next_step()
        incidents.of(key.cause, group.error).add_retrying(key, group)
    # Read the symptoms first, so that a task that fails meanwhile does not look like an old one.
    symptoms = (await next_step(service, GetSymptoms(now_ms), 0, until)).value
    recent = TaskFilter(finished_from_ms=now_ms + offset_ms - _INCIDENT_MS)
    for kind in {count.kind for count in symptoms.counts} & {DEAD_LETTERS, FAILED_CHILDREN}:
        query = ListCauses(recent, of_children=kind == FAILED_CHILDREN)
        index = 0
        while True:
            result = await next_step(service, query, index, until)
            await time_slices.convert_all(partial(incidents.add_failed, kind), result.value.shares)
            if result.value.next is None:
                break
            query, index = replace(query, cursor=result.value.next), result.index
    unchecked = (*symptoms.unchecked, *census.result.unchecked)
    counts = listing.Counts(census.result.found, incidents, symptoms, unchecked, now_ms, offset_ms)
    return await listing.list_problems(counts, limit)


async def _count_waiting(service: Service, queue: str | None, limit: int) -> types.WaitingTasks:
    census: Census[Waits] = await run_count(service, CountWaiting(queue), end_of_search())
    reasons, tenants = census.result

    def age(tally: Tally) -> float:
        return max(0, census.view.wall_ms - (tally.since_ms or 0)) / 1000

    return {
        "count": sum(tally.count for tally in reasons.values()),
        "reason_count": len(reasons),
        "reasons": [
            {
                "reason": reason,
                "detail": tally.detail,
                "count": tally.count,
                "oldest_seconds": age(tally),
                "task_id": tally.task_id or "",
                "type_count": len(tally.types),
                "types": listing.most_common(tally.types),
            }
            for reason, tally in nlargest(limit, reasons.items(), key=lambda item: item[1].count)
        ],
        "tenant_count": len(tenants),
        "tenants": [
            {"tenant": tenant, "count": tally.count, "oldest_seconds": age(tally)}
            for tenant, tally in nlargest(limit, tenants.items(), key=lambda item: item[1].count)
        ],
    }
