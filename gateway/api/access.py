"""Handler for `/access`: what the caller may do."""

from __future__ import annotations

from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import Role
from quorate.gateway.schema import queries
from quorate.gateway.server.calls import Call, Reply


async def show(call: Call) -> Reply:
    """`GET /access`: the name, roles and queues of the caller's token."""
    queries.nothing(call.query)
    caller, gate = current_caller(), call.service.gate
    roles = Role if caller is None else [role for role in Role if role in caller.roles]
    queues = None if caller is None or caller.queues is None else list(caller.queues)
    shown = {
        "needs_token": not gate.is_open,
        "name": None if caller is None else caller.name,
        "roles": [role.value for role in roles],
        "queues": queues,
        "warning": gate.warning,
    }
    return Reply(shown)
