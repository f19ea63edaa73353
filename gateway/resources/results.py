"""`/tasks/results`: the results of many tasks in one request.

Each task is read as for `GET /tasks/{id}`, so the same rights and audit records apply.
"""

from __future__ import annotations

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.payloads import unset_of
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.gateway.access.roles import READ, SUBMIT
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema.queries import FRESH, Reading
from quorate.gateway.schema.responses import Reply, add_unset, stored
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks")

IDS = Field(
    "ids",
    field_types.list_of(field_types.uuid, items_max=1_000),
    "The ids of the tasks.",
    is_required=True,
)


@resource.route(
    "POST",
    "/results",
    roles=READ + SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(Shape("WantedResults", IDS)),
)
async def read_results(call: Call, body: FieldValues) -> Reply[types.TaskResults]:
    """Get the results of those tasks that have completed. It does not wait."""
    response: types.TaskResults = {"results": [], "left_out": [], "unknown": []}
    reading = FRESH
    bytes_left = PAYLOAD_BYTES_MAX
    for task_id in dict.fromkeys(body[IDS]):
        if bytes_left <= 0:
            response["left_out"].append(task_id)
            continue
        result = await call.service.read(GetTask(task_id), reading)
        if reading is FRESH:  # Only the first read has to ask the leader.
            reading = Reading(Consistency.STALE, result.index)
        view = result.value
        if view is None:
            response["unknown"].append(task_id)
        if view is None or view.status is not TaskStatus.COMPLETED:
            continue
        if view.result_bytes:
            response["left_out"].append(task_id)
        else:
            bytes_left -= len(view.result or b"") + len(unset_of(view.result_content_type))
            value = stored(view.result, view.result_content_type)
            response["results"].append({"id": task_id, "result": value})
            add_unset(response["results"][-1], view.result_content_type)
    return Reply(response)
