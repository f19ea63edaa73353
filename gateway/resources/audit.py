"""`/audit`: the audit trail, which records who took each manual or administrative action."""

from __future__ import annotations

import json
from functools import cache, partial

from prometheus_client.core import Metric

from quorate.cluster.state_machine.audit.part import ReadTrail
from quorate.cluster.state_machine.audit.recording import SetAuditRetention
from quorate.cluster.state_machine.audit.trail import DAY_MS, Record, Trail
from quorate.gateway.access.issuers import is_named
from quorate.gateway.access.roles import ADMIN, READ
from quorate.gateway.resources.task_filters import CREATED_AFTER
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import (
    ALL_QUEUES,
    AUDITED_ACTIONS,
    Resource,
    fields_of,
)
from quorate.gateway.schema import metrics, queries
from quorate.gateway.schema.outcomes import read_headers, succeeded
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.auditing import mentions_of
from quorate.gateway.server.recorded_reads import READ_ACTIONS
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/audit")


def _read_action(value: object) -> str:
    """Refuse an unknown action. An empty page would suggest that nobody had taken the action."""
    names = sorted((*AUDITED_ACTIONS, *READ_ACTIONS))
    return field_types.one_of({name: name for name in names})(value)


def _read_actions(value: object) -> tuple[str, ...]:
    return tuple(map(_read_action, set(str(value).split(","))))


_check_text = field_types.text(characters_max=256)
PAGING = queries.paging_by_number("a", limit=queries.LIST_LIMIT)
ACTION = Field(
    "action",
    field_types.Check(_read_action, {"type": "string"}),
    "Only this action, such as `purge_queue`.",
)
WITHOUT = Field(
    "without",
    field_types.Check(_read_actions, {"type": "string"}),
    "Leave out these actions, separated by commas, such as `cancel,signal`.",
)
BY = Field("by", _check_text, "Only actions of the token with this name. `*` matches any text.")
TARGET = Field("target", _check_text, "Only actions on this id or name, or whose details name it.")
AFTER = Field("after", CREATED_AFTER.check, "Only actions at this time or later.")
BEFORE = Field("before", CREATED_AFTER.check, "Only actions before this time.")
QUERY = queries.fields_query(ACTION, WITHOUT, BY, TARGET, AFTER, BEFORE, *PAGING.fields)
DAYS = Field("days", field_types.integer(7, 3_660), "How long records are kept.", is_required=True)


@resource.get("", roles=READ, scope=ALL_QUEUES, query=QUERY)
async def get_audit(call: Call, query: FieldValues) -> Reply[types.AuditPage]:
    """List the records of the audit trail, newest first."""
    page = PAGING.request_of(query)
    by, target = query.get(BY, None), query.get(TARGET, None)
    read_trail = ReadTrail(
        page.limit,
        page.cursor,
        action=query.get(ACTION, None),
        without=query.get(WITHOUT, ()),
        by=None if by is None else cache(partial(is_named, by)),
        target=target,
        mentions=() if target is None else mentions_of(target),
        from_ms=query.get(AFTER, None),
        before_ms=query.get(BEFORE, None),
    )
    result = await call.service.read(read_trail, page.reading)
    trail = result.value
    response: types.AuditPage = {
        "records": [_serialize_record(record) for record in trail.records],
        "count": len(trail.records),
        "next": PAGING.format_cursor(trail.next),
        "retention_days": trail.retention_ms // DAY_MS,
        "dropped": dict(trail.dropped),
    }
    return Reply(response, headers=read_headers(result, page.reading))


@resource.route(
    "PUT",
    "/retention",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=fields_of(Shape("AuditRetention", DAYS)),
)
async def set_audit_retention(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Set how long the audit trail keeps its records. Older ones are deleted at once."""
    return succeeded(await call.service.propose(SetAuditRetention(body[DAYS] * DAY_MS)))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    trail = service.replica.machine.state.of(Trail)
    dropped = "Audit records that were removed early, for lack of room."
    return [
        metrics.gauge("audit_records", "Records in the audit trail.", len(trail.by_number)),
        metrics.counters("audit_records_dropped", dropped, "operation", trail.dropped),
    ]


def _serialize_record(record: Record) -> types.AuditRecord:
    return {
        "number": record.number,
        "date": timestamps.format_ms(record.date_ms),
        "by": record.by,
        "action": record.action,
        "target": record.target,
        "details": json.loads(record.details),
        "outcome": "done" if record.is_done else "requested",
    }
