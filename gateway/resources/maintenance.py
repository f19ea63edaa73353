"""`/maintenance`: the maintenance mode, and the task types that are refused.

A change that has already been made succeeds, and keeps its first reason.
"""

from __future__ import annotations

from functools import partial

from prometheus_client.core import Metric

from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.part import GetMaintenance, MaintenanceView
from quorate.cluster.state_machine.maintenance.records import Maintenance, Restriction
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.gateway.access.roles import ADMIN, MONITOR
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import ALL_QUEUES, EMPTY_BODY, Resource, fields_of
from quorate.gateway.schema import metrics
from quorate.gateway.schema.outcomes import after_step, read_headers, write_headers
from quorate.gateway.schema.queries import READING, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import check_type
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/maintenance")

_post = partial(
    resource.route, "POST", roles=ADMIN, scope=ALL_QUEUES, retry=RetrySafety.ALWAYS, is_audited=True
)

REASON = Field(
    "reason",
    field_types.or_null(field_types.text(characters_max=200)),
    "Why. Every client whose submission is refused gets this text.",
)
TYPE = Field("type", check_type, "The task type.", is_required=True)


@resource.get("", roles=MONITOR, scope=ALL_QUEUES, query=READING)
async def get_maintenance(call: Call, reading: Reading) -> Reply[types.Maintenance]:
    """Get the maintenance mode and the refused task types."""
    result = await call.service.read(GetMaintenance(), reading)
    return Reply(_serialize_view(result.value), headers=read_headers(result, reading))


@_post("/begin", body=fields_of(Shape("MaintenanceReason", REASON)))
async def begin_maintenance(call: Call, body: FieldValues) -> Reply[types.Maintenance]:
    """Turn the maintenance mode on: hold timers, leases, upkeep and submissions."""
    return await _commit_change(call, BeginMaintenance(body.get(REASON, None)))


@_post("/end", body=EMPTY_BODY)
async def end_maintenance(call: Call) -> Reply[types.Maintenance]:
    """Turn the maintenance mode off. Refused types stay refused."""
    return await _commit_change(call, EndMaintenance())


@_post("/refuse", body=fields_of(Shape("TypeRefusal", TYPE, REASON)), problems=["types_full"])
async def refuse_type(call: Call, body: FieldValues) -> Reply[types.Maintenance]:
    """Refuse new tasks of a type, with or without the maintenance mode."""
    return await _commit_change(call, RefuseType(body[TYPE], body.get(REASON, None)))


@_post("/accept", body=fields_of(Shape("TypeAcceptance", TYPE)))
async def accept_type(call: Call, body: FieldValues) -> Reply[types.Maintenance]:
    """Accept new tasks of a refused type again."""
    return await _commit_change(call, AcceptType(body[TYPE]))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    maintenance = service.replica.machine.state.of(Maintenance)
    is_on, refused = maintenance.mode is not None, len(maintenance.refused_types)
    return [
        metrics.gauge("maintenance", "1 while the cluster is in maintenance mode.", is_on),
        metrics.gauge("refused_types", "Task types that an operator has refused.", refused),
    ]


async def _commit_change(call: Call, command: Command[Noted | Refused]) -> Reply[types.Maintenance]:
    committed = await call.service.propose(command)
    with after_step("the change was made"):
        result = await call.service.read_after(GetMaintenance(), committed.index)
    return Reply(_serialize_view(result.value), headers=write_headers(committed))


def _serialize_view(view: MaintenanceView) -> types.Maintenance:
    refused_types = view.refused_types
    return {
        "mode": None if view.mode is None else _serialize_stop(view.mode),
        "refused_types": [{"type": name, **_serialize_stop(stop)} for name, stop in refused_types],
    }


def _serialize_stop(stop: Restriction) -> types.Stop:
    return {"since": timestamps.format_ms(stop.since_ms), "reason": stop.reason, "by": stop.by}
