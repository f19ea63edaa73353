"""`/operations`: work that may take more than one log entry, and so runs in the background.

The request that starts an operation gets its id. A finished operation can be read for an hour.
"""

from __future__ import annotations

from typing import Annotated, NotRequired, TypedDict

from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.operations.commands import Started
from quorate.cluster.state_machine.operations.queries import GetOperation, OperationView
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.gateway.access.roles import READ
from quorate.gateway.schema.outcomes import read_headers, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import READING, Reading
from quorate.gateway.schema.resource import OWN_QUEUES, Resource, path_id
from quorate.gateway.schema.responses import Count, Id, Reply, one_of
from quorate.gateway.server.calls import Call

resource = Resource("/operations", key=path_id("operation_unknown"))


class OperationResponse(TypedDict):
    id: Id
    kind: Annotated[str, one_of(OperationKind)]
    queue: str | None
    type: str | None
    done: Count
    total: Count
    finished: bool
    cut_short: NotRequired[
        Annotated[bool, "Set if a retry ended early because the cluster was full."]
    ]


class StartedResponse(TypedDict):
    operation: Id


@resource.get("/{id}", roles=READ, scope=OWN_QUEUES, query=READING, problems=["operation_unknown"])
async def get_operation(
    call: Call, operation_id: str, reading: Reading
) -> Reply[OperationResponse]:
    """Get the progress of an operation."""
    answered = await call.service.read(GetOperation(operation_id), reading)
    headers = read_headers(answered, reading)
    if answered.value is None:
        detail = f"there is no operation {operation_id}, or it finished more than an hour ago"
        raise Problem("operation_unknown", detail, headers=headers)
    return Reply(_shown(answered.value), headers=headers)


async def started(call: Call, command: Command[Started | Refused]) -> Reply[StartedResponse]:
    """Start an operation; the response has its id."""
    committed = await call.service.propose(command)
    operation_id = committed.reply.operation_id
    headers = write_headers(committed) | {"Location": f"/operations/{operation_id}"}
    return Reply({"operation": operation_id}, 202, headers)


def _shown(view: OperationView) -> OperationResponse:
    shown: OperationResponse = {
        "id": view.id,
        "kind": view.kind.value,
        "queue": view.queue,
        "type": view.type,
        "done": view.done,
        "total": view.total,
        "finished": view.is_finished,
    }
    return {**shown, "cut_short": True} if view.is_cut_short else shown
