"""`/operations`: work that may take more than one log entry, and so runs in the background.

The request that starts an operation gets its id. A finished operation can be read for an hour.
"""

from __future__ import annotations

from quorate.base.values.constants import OVER_SECONDS_MAX
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.operations.bulk_operations import unknown
from quorate.cluster.state_machine.operations.commands import CancelOperation, Started
from quorate.cluster.state_machine.operations.queries import (
    GetOperation,
    ListOperations,
    OperationView,
)
from quorate.gateway.access.roles import MONITOR, OPERATE
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import EMPTY_BODY, OWN_QUEUES, Resource, path_id
from quorate.gateway.schema.outcomes import after_step, read_headers, write_headers
from quorate.gateway.schema.problems import of_refusal
from quorate.gateway.schema.queries import READING, Reading
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/operations", key=path_id("operation_unknown"))

OVER = Field(
    "over",
    field_types.thousandths(1, OVER_SECONDS_MAX),
    "Spread the tasks evenly over this many seconds, instead of starting all at once.",
)


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=READING)
async def list_operations(call: Call, reading: Reading) -> Reply[types.Operations]:
    """List the unfinished operations, the oldest first. There are 100 at most."""
    result = await call.service.read(ListOperations(), reading)
    operations = [_serialize_operation(view) for view in result.value]
    return Reply({"operations": operations}, headers=read_headers(result, reading))


@resource.get(
    "/{id}", roles=MONITOR, scope=OWN_QUEUES, query=READING, problems=["operation_unknown"]
)
async def get_operation(call: Call, operation_id: str, reading: Reading) -> Reply[types.Operation]:
    """Get the progress of a bulk operation, until an hour after it has finished."""
    result = await call.service.read(GetOperation(operation_id), reading)
    headers = read_headers(result, reading)
    if result.value is None:
        raise of_refusal(unknown(operation_id), headers)
    return Reply(_serialize_operation(result.value), headers=headers)


@resource.route(
    "POST",
    "/{id}/cancel",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=EMPTY_BODY,
    problems=["operation_unknown"],
)
async def cancel_operation(call: Call, operation_id: str) -> Reply[types.Operation]:
    """Stop an operation. The tasks that it has changed stay changed.

    If it had finished already, the response lacks `cancelled`.
    """
    committed = await call.service.propose(CancelOperation(operation_id))
    with after_step("the operation has ended"):
        result = await call.service.read_after(GetOperation(operation_id), committed.index)
    if result.value is None:
        raise of_refusal(unknown(operation_id), write_headers(committed))
    return Reply(_serialize_operation(result.value), headers=write_headers(committed))


async def start_operation(call: Call, command: Command[Started | Refused]) -> Reply[types.Started]:
    """Start an operation; the response has its id."""
    committed = await call.service.propose(command)
    operation_id = committed.reply.operation_id
    headers = write_headers(committed) | {"Location": f"/operations/{operation_id}"}
    return Reply({"operation": operation_id}, 202, headers)


def _serialize_operation(view: OperationView) -> types.Operation:
    operation: types.Operation = {
        "id": view.id,
        "kind": view.kind.value,
        "queue": view.queue,
        "type": view.type,
        "done": view.done,
        "total": view.total,
        "finished": view.is_finished,
    }
    if view.is_cut_short:
        operation["cut_short"] = True
    if view.is_cancelled:
        operation["cancelled"] = True
    for name in ("skipped", "compensated", "overtaken", "cut_off"):
        if count := getattr(view, name):
            operation[name] = count
    if view.over_ms:
        operation["over"] = field_types.number(view.over_ms)
    if view.children:
        operation["children"] = view.children
    if view.unfinished:
        operation["unfinished"] = view.unfinished
    if view.hidden:
        operation["hidden"] = view.hidden
    if view.is_held:
        operation["held"] = True
    if view.by is not None:
        operation["by"] = view.by
    return operation
