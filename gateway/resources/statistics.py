"""`/statistics`: up to a week of throughput, failures and durations."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple, TypeVar

from prometheus_client.core import CounterMetricFamily, Metric

from quorate.cluster.state_machine.read_only.symptoms import (
    GetSymptoms,
    paused_tasks,
    recent_dead_letters,
)
from quorate.cluster.state_machine.statistics.queries import (
    GetStatistics,
    ListRefusedStarts,
    TableView,
)
from quorate.cluster.state_machine.statistics.records import RANGES_MS
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.resources.task_filters import QUEUE, TENANT, TYPE
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.queries import READING, STALE, QueryParser, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.gateway.statistics import breakdowns, symptoms, throughput
from quorate.gateway.statistics.window import RANGES, Window
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues

T = TypeVar("T")

resource = Resource("/statistics")
_get = partial(resource.get, roles=MONITOR, scope=OWN_QUEUES)

RANGE = Field(
    "range",
    field_types.one_of({name: tier for tier, name in enumerate(RANGES)}),
    "How far to look back.",
    default="1h",
)


class _Request(NamedTuple):
    query: GetStatistics
    limit: int
    reading: Reading


def _parser(table: str, name: Field[str] | None = None, limit: int = 100) -> QueryParser[_Request]:
    """The query for a *table*. *name* is the filter for one row, and *limit* the default."""

    def convert(fields: FieldValues) -> _Request:
        value = None if name is None else fields.get(name, None)
        query = GetStatistics(table, fields[RANGE], fields.get(QUEUE, None), value)
        return _Request(query, queries.limit_of(fields, limit), queries.reading_of(fields))

    filters = (QUEUE,) if name is None else (QUEUE, name)
    return queries.query_of(convert, RANGE, *filters, queries.LIMIT, *queries.FRESHNESS)


@_get("", query=_parser("queues", limit=10))
async def get_statistics(call: Call, request: _Request) -> Reply[types.Statistics]:
    """Get how many tasks came, waited, ran and ended over time, and the busiest queues."""
    return await _respond(call, request, throughput.summarize)


@_get("/types", query=_parser("types", TYPE))
async def get_type_statistics(call: Call, request: _Request) -> Reply[types.TypeStatistics]:
    """Get the failures and durations of the busiest task types, by code version."""
    return await _respond(call, request, breakdowns.by_type)


@_get("/tenants", query=_parser("tenants", TENANT))
async def get_tenant_statistics(call: Call, request: _Request) -> Reply[types.TenantStatistics]:
    """Get the failures and durations of the busiest tenants."""
    return await _respond(call, request, breakdowns.by_tenant)


@_get("/queues", query=_parser("types", TYPE))  # The durations are in the table of types.
async def get_queue_statistics(call: Call, request: _Request) -> Reply[types.QueueStatistics]:
    """Get the failures and durations of the busiest queues."""
    return await _respond(call, request, breakdowns.by_queue)


@resource.get("/symptoms", roles=MONITOR, scope=OWN_QUEUES, query=READING)
async def get_symptoms(call: Call, reading: Reading) -> Reply[types.Symptoms]:
    """Count the work that was not done: failed and expired tasks, and skipped occurrences."""
    result = await call.service.read(GetSymptoms(_now_ms(call.service)), reading)
    return Reply(symptoms.summarize(result.value), headers=read_headers(result, reading))


def _now_ms(service: Service) -> int:
    """The wall time. This node's system clock may be wrong, and the newest entry may be old."""
    machine = service.replica.machine
    return machine.wall_time_ms + max(0, service.replica.cluster_now_ms() - machine.cluster_time_ms)


async def _respond(
    call: Call, request: _Request, summarize: Callable[[TableView, Window, int], Awaitable[T]]
) -> Reply[T]:
    service, tier = call.service, request.query.tier
    result = await service.read(request.query, request.reading)
    view, machine = result.value, service.replica.machine
    now_ms = _now_ms(service)
    window = Window(RANGES[tier], RANGES_MS[tier], view.step_ms, now_ms, machine.calendar_offset_ms)

    async def compute() -> Reply[T]:
        summary = await summarize(view, window, request.limit)
        return Reply(summary, headers=read_headers(result, request.reading))

    key = summarize, request, renewed_caller()
    return await service.costly_statistics.get(key, compute, may_reuse=request.reading == STALE)


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    refused = CounterMetricFamily(
        "quorate_task_starts_refused",
        "Rejected deliveries: runs whose data or saved steps were incompatible with the worker's "
        "code.",
        labels=["type", "code_version"],
    )
    for row in service.replica.machine.answer(ListRefusedStarts()):
        refused.add_metric([row.type, row.code_version], row.starts)
    machine, now_ms = service.replica.machine, _now_ms(service)
    recent = symptoms.recent_metric(recent_dead_letters(machine.state, now_ms - symptoms.RECENT_MS))
    paused = symptoms.paused_metric(paused_tasks(machine.state))
    return [refused, symptoms.metric(machine.answer(GetSymptoms(now_ms))), recent, paused]
