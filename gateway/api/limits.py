"""Handlers for `/limits`."""

from __future__ import annotations

from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.flow_control.changes import FLOW_CONTROL_FROM
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit
from quorate.cluster.state_machine.flow_control.queries import GetLimit, LimitView
from quorate.gateway.api.queues import name_of
from quorate.gateway.schema import flow_control, queries, serializers
from quorate.gateway.schema.outcomes import read_headers, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.calls import Call, Reply


async def list_limits(call: Call) -> Reply:
    """`GET /limits`: a page of the limits, sorted by name."""
    query, reading = queries.limit_listing(call.query)
    answered = await call.service.read(query, reading)
    page = [serializers.limit(view) for view in answered.value.limits]
    following = queries.cursor_text(queries.LIMITS, answered.value.next)
    listed = {"limits": page, "count": len(page), "next": following}
    return Reply(listed, headers=read_headers(answered, reading))


async def get_limit(call: Call) -> Reply:
    """`GET /limits/{name}`: one limit."""
    reading = queries.reading(call.query)
    name = name_of(call)
    answered = await call.service.read(GetLimit(name), reading)
    headers = read_headers(answered, reading)
    return Reply(serializers.limit(_known(name, answered.value, headers)), headers=headers)


async def set_limit(call: Call) -> Reply:
    """`PUT /limits/{name}`: create or replace a limit."""
    queries.nothing(call.query)
    name = name_of(call)
    settings = await call.parse(lambda body: flow_control.limit_settings(body.value))
    await call.service.check_rules(FLOW_CONTROL_FROM, "limits")
    committed = await call.service.propose(SetLimit(name, settings))
    headers = write_headers(committed)
    view = (await call.service.read_after(GetLimit(name), committed.index)).value
    # The limit was set, even if another request has already deleted it.
    shown = serializers.limit(view or LimitView(name, settings, in_use=0))
    return Reply(shown, 201 if committed.reply.is_new else 200, headers)


async def delete(call: Call) -> Reply:
    """`DELETE /limits/{name}`: delete a limit, so that it no longer applies to any task."""
    queries.nothing(call.query)
    name = name_of(call)
    await call.service.check_rules(FLOW_CONTROL_FROM, "limits")
    committed = await call.service.propose(DeleteLimit(name))
    return Reply({"success": True}, headers=write_headers(committed))


def _known(name: str, view: LimitView | None, headers: dict[str, str]) -> LimitView:
    if view is None:
        raise Problem(Refusal.LIMIT_UNKNOWN, f"there is no limit {name}", headers=headers)
    return view
