"""`/tasks/waits`: how many blocked tasks wait at which step."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.read_only.searches.waits import ListWaits, WaitGroup, add
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.access.redaction import has_several_grants, readable_queues
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.resources.task_filters import QUEUE, TYPE
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.queries import Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation.fields import FieldValues
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms

resource = Resource("/tasks")

GROUPS_MAX = 10_000  # A count keeps this many groups. Further tasks only add to `others`.
_QUERY = queries.fields_query(QUEUE, TYPE, queries.LIMIT, *queries.FRESHNESS)


@resource.get("/waits", roles=MONITOR, scope=OWN_QUEUES, query=_QUERY)
async def list_waits(call: Call, fields: FieldValues) -> Reply[types.Waits]:
    """Group blocked tasks by their type and the step at which they wait, largest group first.

    The node examines all blocked tasks. With `consistency=stale`, it reuses a count that took long
    for up to 30 seconds.
    """
    query = ListWaits(fields.get(QUEUE, None), fields.get(TYPE, None), apart=readable_queues())
    limit, reading = queries.limit_of(fields), queries.reading_of(fields)
    return await call.service.counted_waits.get(
        (query, limit, reading, renewed_caller()),
        lambda: _count(call.service, query, limit, reading),
        may_reuse=reading.consistency is Consistency.STALE,
    )


async def _count(
    service: Service, query: ListWaits, limit: int, reading: Reading
) -> Reply[types.Waits]:
    until, counted_ms = end_of_search(), wall_ms()
    first = result = await service.read(query, reading)
    groups: dict[tuple[object, ...], WaitGroup] = {}
    blocked = 0
    while True:
        for group in result.value.groups:
            blocked += group.tasks
            if len(groups) < GROUPS_MAX or group.key in groups:
                add(groups, group)
        if result.value.next is None:
            break
        query = replace(query, cursor=result.value.next)
        result = await next_step(service, query, result.index, until)
    largest = sorted(groups.values(), key=lambda group: (-group.tasks, group.first_ms))[:limit]
    response: types.Waits = {
        "waits": [_serialize_group(group) for group in largest],
        "count": len(largest),
        "others": blocked - sum(group.tasks for group in largest),
        "counted_at": timestamps.format_ms(counted_ms),
    }
    return Reply(response, headers=read_headers(first, reading))


def _serialize_group(group: WaitGroup) -> types.WaitGroup:
    response: types.WaitGroup = {
        "type": group.type,
        "kind": group.kind,
        "step": group.pattern if group.step is None else group.step,
        "varies": group.step is None,
        "count": group.tasks,
        "first_at": timestamps.format_ms(group.first_ms),
        "last_at": timestamps.format_ms(group.last_ms),
        "first_task_id": group.task_id,
        "until": timestamps.format_ms(group.until_ms),
    }
    if has_several_grants():
        response["queues"] = sorted(group.queues)
    return response
