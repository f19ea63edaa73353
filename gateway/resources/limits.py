"""`/limits`: named limits of concurrency and rate, which tasks of any queue can share."""

from __future__ import annotations

from functools import partial

from prometheus_client.core import Metric

from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.flow_control.queries import (
    GetLimit,
    LimitView,
    ListLimits,
    ListUnknownLimits,
)
from quorate.cluster.state_machine.owners.disowning import Kind
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import MONITOR, OPERATE
from quorate.gateway.resources import owners
from quorate.gateway.resources.flow_control import (
    check_maximum,
    check_rate,
    keep_field,
    serialize_rate,
)
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import (
    ALL_QUEUES,
    OWN_QUEUES,
    PATH_NAME,
    Resource,
    fields_of,
)
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, succeeded, write_headers
from quorate.gateway.schema.queries import READING, PageRequest, Reading
from quorate.gateway.schema.response_sizes import OVERHEAD_BYTES_MAX, fitting_count, text_bytes_max
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Schema
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import check_tenant
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/limits", key=PATH_NAME)
_post = partial(
    resource.route,
    "POST",
    roles=OPERATE,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
)

MEASURED_MAX = 100  # Only the first 100 limits, sorted by name, have metrics.
_TIME_BYTES_MAX = 32
PAGING = queries.paging_by_name("l")

CONCURRENCY = Field(
    "concurrency", check_maximum, "Total units of this limit that running tasks may use."
)
RATE = Field("rate", check_rate, "Units of this limit that tasks may use in each period.")
PER = Field(
    "per",
    field_types.or_null(field_types.one_of({"tenant": True})),
    "With `tenant`, each tenant has a separate limit. With null, all tasks share one limit.",
)
ONLY_IF_MISSING = Field(
    "only_if_missing",
    field_types.boolean,
    "If the limit exists, change nothing and return it as it is.",
    default=False,
)
KEEP = keep_field({PER.name: "per_tenant", CONCURRENCY.name: "concurrency", RATE.name: "rate"})
_NOT_NULL: Schema = {"not": {"type": "null"}}
_NOT_EMPTY: Schema = {"type": "array", "minItems": 1}
SETTINGS = Shape(
    "LimitSettings",
    CONCURRENCY,
    RATE,
    PER,
    owners.OWNERS,
    owners.WORKER,
    ONLY_IF_MISSING,
    KEEP,
    rule={
        "anyOf": [
            {"required": [field.name], "properties": {field.name: schema}}
            for field, schema in ((CONCURRENCY, _NOT_NULL), (RATE, _NOT_NULL), (KEEP, _NOT_EMPTY))
        ]
    },
)
TENANT = Field("tenant", check_tenant, "End only the pause of this tenant.")


def _command_of(body: Body) -> SetLimit:
    fields = SETTINGS.read(body.value)
    if not (fields.has_errors or fields[CONCURRENCY] or fields[RATE] or fields[KEEP]):
        fields.refuse("", "give concurrency, rate, or both")
    problems.raise_errors(fields)
    return SetLimit(
        body.call.path["name"],
        LimitSettings(fields[CONCURRENCY], fields[RATE], bool(fields[PER])),
        owners=fields[owners.OWNERS],
        only_if_missing=fields[ONLY_IF_MISSING],
        kept=fields[KEEP],
        worker_id=fields[owners.WORKER],
    )


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=PAGING.query)
async def list_limits(call: Call, page: PageRequest[str]) -> Reply[types.LimitPage]:
    """List the limits."""
    result = await call.service.read(ListLimits(page.limit, page.cursor), page.reading)
    sizes = map(_bytes_max, result.value.limits)
    if (count := fitting_count(sizes)) < len(result.value.limits):
        result = await call.service.read(ListLimits(count, page.cursor), page.reading)
    uses = (await call.service.read_after(ListUnknownLimits(), result.index)).value
    limits = [_serialize_limit(view) for view in result.value.limits]
    unknown: list[types.UnknownLimit] = [
        {"name": use.name, "queue": use.queue, "task_id": use.task_id, "type": use.type}
        for use in uses
    ]
    return Reply(
        {
            "limits": limits,
            "count": len(limits),
            "next": PAGING.format_cursor(result.value.next),
            "unknown": unknown,
        },
        headers=read_headers(result, page.reading),
    )


@resource.get("/{name}", roles=MONITOR, scope=OWN_QUEUES, query=READING, problems=["limit_unknown"])
async def get_limit(call: Call, name: str, reading: Reading) -> Reply[types.Limit]:
    """Get a limit, and how much of it is in use."""
    result = await call.service.read(GetLimit(name), reading)
    headers = read_headers(result, reading)
    return Reply(_serialize_limit(or_404(result.value, "limit", name, headers)), headers=headers)


@resource.route(
    "PUT",
    "/{name}",
    roles=OPERATE,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=BodyParser(SETTINGS, _command_of),
    statuses=[200, 201],
    problems=["limits_full", *owners.PROBLEMS],
)
async def set_limit(call: Call, name: str, command: SetLimit) -> Reply[types.Limit]:
    """Create or replace a limit. It applies to all tasks that list it in their `limits`."""
    committed = await call.service.propose(command)
    view = (await call.service.read_after(GetLimit(name), committed.index)).value
    # The limit was set, even if another request has already deleted it.
    limit = _serialize_limit(view or LimitView(name, command.settings, in_use=0))
    return Reply(limit, 201 if committed.reply.is_new else 200, write_headers(committed))


@resource.route(
    "DELETE",
    "/{name}",
    roles=OPERATE,
    scope=ALL_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    problems=["limit_unknown", "limit_in_use"],
)
async def delete_limit(call: Call, name: str) -> Reply[types.Success]:
    """Delete a limit that no unfinished task names."""
    return succeeded(await call.service.propose(DeleteLimit(name)))


@_post(
    "/{name}/resume", body=fields_of(Shape("LimitResumption", TENANT)), problems=["limit_unknown"]
)
async def resume_limit(call: Call, name: str, body: FieldValues) -> Reply[types.Limit]:
    """End the pauses of a limit now. Tasks that wait for their own retry keep their time."""
    committed = await call.service.propose(ResumeLimit(name, body.get(TENANT, None)))
    view = (await call.service.read_after(GetLimit(name), committed.index)).value
    headers = write_headers(committed)
    return Reply(_serialize_limit(or_404(view, "limit", name, headers)), headers=headers)


@_post("/{name}/disown", body=owners.DISOWNING, problems=["limit_unknown", *owners.OF_WORKER])
async def disown_limit(call: Call, name: str, body: FieldValues) -> Reply[types.Disowned]:
    """Remove owners from a limit. The last ones delete it, or stay while tasks name it."""
    return await owners.disown(call, Kind.LIMIT, name, body)


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    limits = service.replica.machine.answer(ListLimits(limit=MEASURED_MAX)).limits
    return [
        metrics.gauges(
            "limit_in_use",
            "Units of the limit that running tasks use.",
            "limit",
            {limit.name: limit.in_use for limit in limits},
        ),
        metrics.gauges(
            "limit_concurrency",
            "Maximum number of the limit's units that running tasks may use in total. For a "
            "per-tenant limit, this maximum applies to each tenant separately.",
            "limit",
            {limit.name: limit.settings.concurrency for limit in limits},
        ),
        metrics.gauges(
            "limit_unknown",
            "1 for a limit that does not exist, and for which tasks wait.",
            "limit",
            {use.name: 1 for use in service.replica.machine.answer(ListUnknownLimits())},
        ),
        metrics.gauges(
            "limit_pauses",
            "1 while a handler has paused the limit. For a per-tenant limit, how many tenants are "
            "paused.",
            "limit",
            {limit.name: limit.pauses for limit in limits},
        ),
    ]


def _bytes_max(view: LimitView) -> int:
    tenants = sum(text_bytes_max(name) + _TIME_BYTES_MAX for name, _ in view.paused_tenants)
    return OVERHEAD_BYTES_MAX + owners.bytes_max(view.owners) + tenants


def _serialize_limit(view: LimitView) -> types.Limit:
    settings, caller = view.settings, current_caller()
    # The tenants may be those of queues that the caller must not see.
    tenants = () if caller is not None and caller.is_limited else view.paused_tenants
    return {
        "name": view.name,
        "concurrency": settings.concurrency,
        "rate": serialize_rate(settings.rate),
        "per": "tenant" if settings.per_tenant else None,
        "in_use": view.in_use,
        "waiting": view.waiting,
        "paused_until": timestamps.format_ms(view.paused_until_ms),
        "paused_tenants": {name: timestamps.format_ms(until_ms) for name, until_ms in tenants},
        "pauses": view.pauses,
        "owners": list(view.owners),
    }
