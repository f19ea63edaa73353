"""`GET /tasks`: the tasks that match filters.

The node that receives the request searches its own state, in steps of a few milliseconds
(`search_steps.py`). A page has as many tasks as requested, or fewer if the response would be too
large, or if the search takes long.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TypeVar, get_args

from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.read_only.searches.queries import (
    DeadPage,
    GetSearched,
    ListTasks,
    Order,
    TaskPage,
)
from quorate.gateway import time_slices
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.resources.task_filters import STATUS, WITHOUT_STATUS, filter_of, filter_query
from quorate.gateway.resources.tasks import FORCE
from quorate.gateway.responses.tasks import serialize_task, tasks_fitting
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.queries import STALE, QueryParser, Reading
from quorate.gateway.schema.response_sizes import RESPONSE_BYTES_MAX
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field

P = TypeVar("P", TaskPage, DeadPage)

resource = Resource("/tasks")

PAGE_SECONDS = 2.0  # After this time, a page is returned even if it is not full.
# Pages with a higher `limit` than this are built one at a time. Building thirty of them at once
# would block the event loop for a second.
LIMIT_SMALL = 100

PAGING = queries.paging_by_number("t", limit=queries.LIST_LIMIT)
CHILDREN = Field("children", FORCE.check, "`false` leaves out the children of other tasks.")
ORDER: Field[Order] = Field(
    "sort",
    field_types.one_of({order: order for order in get_args(Order)}),
    "`newest` (the default) or `oldest`, by the time of submission. `last_failed` lists only dead"
    " letters, the latest failure first.",
)
WORKFLOWS = Field("workflows", CHILDREN.check, "`true`: only tasks that have steps.")
_TASKS_QUERY = filter_query(STATUS, *WITHOUT_STATUS, CHILDREN, WORKFLOWS, ORDER, *PAGING.fields)


def _listing_of(query: Mapping[str, object]) -> tuple[ListTasks, Reading]:
    fields = _TASKS_QUERY.parse(query)
    limit, cursor, reading = PAGING.request_of(fields)
    skips = fields.get(CHILDREN, None) is False
    order = fields.get(ORDER, ListTasks().order)
    only = {"skips_children": skips, "needs_steps": fields.get(WORKFLOWS, False)}
    return ListTasks(filter_of(fields), limit, cursor, None, order=order, **only), reading


LISTING = QueryParser(_TASKS_QUERY.shape, _listing_of)


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=LISTING)
async def list_tasks(call: Call, listing: tuple[ListTasks, Reading]) -> Reply[types.TaskPage]:
    """List tasks, by default newest first."""
    query, reading = listing
    result = await _search(call.service, query, reading)
    tasks = await time_slices.convert_all(serialize_task, result.value.tasks)
    cursor = result.value.next
    next_page = PAGING.format_cursor(cursor)
    response: types.TaskPage = {"tasks": tasks, "count": len(tasks), "next": next_page}
    is_cut_short = len(tasks) < query.limit  # By the time limit or the size of the response.
    if cursor is not None and is_cut_short and query.order == "newest":
        response["searched_percent"] = (await call.service.read(GetSearched(cursor), STALE)).value
    return Reply(response, headers=read_headers(result, reading))


async def read_page(
    service: Service, query_for: Callable[[int], Query[P]], limit: int, reading: Reading
) -> QueryResult[P]:
    """Read `query_for(limit)`. Return fewer tasks if the response would be too large."""
    if limit <= LIMIT_SMALL:
        return await _read_fitting(service, query_for, limit, reading)
    # Wait until this node's state is fresh enough before taking the lock.
    readable = await service.read(GetEventSpan(), reading)
    async with service.large_pages:
        since = Reading(Consistency.STALE, readable.index)
        return await _read_fitting(service, query_for, limit, since)


async def _read_fitting(
    service: Service, query_for: Callable[[int], Query[P]], limit: int, reading: Reading
) -> QueryResult[P]:
    result = await service.read(query_for(limit), reading)
    tasks = result.value.tasks
    count = tasks_fitting(tasks, RESPONSE_BYTES_MAX)
    return result if count == len(tasks) else await service.read(query_for(count), reading)


async def _search(service: Service, query: ListTasks, reading: Reading) -> QueryResult[TaskPage]:
    """Search until the page is full, no tasks are left, or `PAGE_SECONDS` have passed."""
    loop = asyncio.get_running_loop()
    until = loop.time() + PAGE_SECONDS
    result = await read_page(service, lambda size: replace(query, limit=size), query.limit, reading)
    tasks, cursor = result.value
    while cursor is not None and len(tasks) < query.limit and loop.time() < until:
        more = replace(query, limit=query.limit - len(tasks), cursor=cursor)
        result = await next_step(service, more, result.index, end_of_search())
        found = result.value.tasks
        fitting = tasks_fitting((*tasks, *found), RESPONSE_BYTES_MAX) if found else len(tasks)
        if fitting < len(tasks) + len(found):
            if fitting > len(tasks):  # Read only those that fit, to get the cursor after them.
                more = replace(more, limit=fitting - len(tasks))
                result = await service.read(more, Reading(Consistency.STALE, result.index))
                tasks, cursor = (*tasks, *result.value.tasks), result.value.next
            break
        tasks, cursor = (*tasks, *found), result.value.next
    return replace(result, value=TaskPage(tasks, cursor))
