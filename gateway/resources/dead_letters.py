"""`/dlq`: the tasks that have failed for good."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.read_only.searches.queries import ListDead
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import RemoveDead
from quorate.gateway import time_slices
from quorate.gateway.access.roles import MONITOR, OPERATE
from quorate.gateway.resources import resumes, searches, task_filters
from quorate.gateway.resources.operations import OVER
from quorate.gateway.resources.previews import delete_tree
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.tasks import serialize_task
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.queries import Reading
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import check_name, check_type
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/dlq", key=TASK_ID)

PAGING = queries.paging_by_number("d", limit=queries.LIST_LIMIT)

QUEUE = Field("queue", check_name, "Only dead letters of this queue.")
TYPE = Field("type", check_type, "Only dead letters of this type.")
FILTER = Shape(
    "DeadFilter",
    *(QUEUE, TYPE, resumes.FROM_STEP, resumes.KEEP_KEYS, resumes.SIGNALS, resumes.GROUP, OVER),
    only_with={"group": "from"},
    rule=resumes.DISCARD_RULE,
    never_null=(QUEUE, TYPE),
)


def _listing_of(fields: FieldValues) -> tuple[ListDead, Reading]:
    limit, cursor, reading = PAGING.request_of(fields)
    queue, type_ = fields.get(task_filters.QUEUE, None), fields.get(task_filters.TYPE, None)
    return ListDead(queue=queue, type=type_, limit=limit, cursor=cursor), reading


LISTING = queries.query_of(_listing_of, task_filters.QUEUE, task_filters.TYPE, *PAGING.fields)


@resource.get("/failed-tasks", roles=MONITOR, scope=OWN_QUEUES, query=LISTING)
async def list_dead_letters(
    call: Call, listing: tuple[ListDead, Reading]
) -> Reply[types.DeadLetterPage]:
    """List dead letters, oldest first."""
    query, reading = listing
    result = await searches.read_page(
        call.service, lambda limit: replace(query, limit=limit), query.limit, reading
    )
    tasks = await time_slices.convert_all(serialize_task, result.value.tasks)
    total, cursor = result.value.total, PAGING.format_cursor(result.value.next)
    return Reply(
        {"total": total, "tasks": tasks, "count": len(tasks), "next": cursor},
        headers=read_headers(result, reading),
    )


@resumes.route_by_id(resource, "/failed-tasks/{id}/retry")
async def retry_dead_letter(
    call: Call, task_id: str, body: resumes.Options
) -> Reply[types.RetriedTask]:
    """Another name of `POST /tasks/{id}/resume`."""
    return await resumes.resume_one(call, task_id, body)


@resource.route(
    "DELETE",
    "/failed-tasks/{id}",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    problems=["task_unknown", "not_removable"],
)
async def delete_dead_letter(call: Call, task_id: str) -> Reply[types.Deleted]:
    """Delete a dead letter permanently, with its descendants."""
    return await delete_tree(call, RemoveDead(task_id))


@resource.route(
    "POST",
    "/retry",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    body=fields_of(FILTER),
    statuses=[202],
    problems=["compensations_differ", "operations_full"],
    response_headers=LOCATION,
)
async def retry_dead_letters(call: Call, body: FieldValues) -> Reply[types.Started]:
    """Like `POST /tasks/resume`, for all failed tasks, or those of one queue or type."""
    selection = TaskFilter(FAILED, body.get(QUEUE, None), body.get(TYPE, None))
    return await resumes.resume_matches(call, resumes.command_of(body, selection))
