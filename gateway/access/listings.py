"""Lists and counts for callers whose token is valid for some queues only.

Hidden records are left out before a page is cut, so that neither its cursor nor its length reveals
them. One query skips only a limited number of records, so this module repeats the query.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import Any

from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.scheduling.queries import ListQueues, ListWorkers
from quorate.cluster.state_machine.tasks.queries import Counts
from quorate.gateway.schema.queries import LIST_LIMIT_MAX, STALE, Reading

Read = Callable[[Query[Any], Reading], Awaitable[QueryResult[Any]]]
Listing = Any  # A query with `cursor` and `limit`, whose result is a page `(records, next)`.


async def visible_page(read: Read, query: Listing, reading: Reading) -> QueryResult[Any]:
    """A page that is empty only if it is the last, and has a cursor only if records follow."""
    result = await _first_nonempty_page(read, query, reading)
    page = result.value
    if page.next is None:
        return result
    following = replace(query, cursor=page.next, limit=1)
    more = await _first_nonempty_page(read, following, Reading(Consistency.STALE, result.index))
    next_records = more.value[0]
    return result if next_records else replace(result, value=page._replace(next=None))


async def visible_counts(read: Read, sees: Sees, reading: Reading) -> QueryResult[Counts]:
    """The counts of the visible queues and workers.

    Here `submitted_ever` and `completed_ever` leave out removed tasks, which queues do not count.
    """
    first_read = await read(GetEventSpan(), reading)
    tasks = Counter(dict.fromkeys(TaskStatus, 0))
    async for queue in _all_records(read, ListQueues(LIST_LIMIT_MAX, sees=sees)):
        tasks.update(dict(queue.by_status))
    active = blocked = 0
    async for worker in _all_records(read, ListWorkers(LIST_LIMIT_MAX, sees=sees)):
        if worker.status is WorkerStatus.ACTIVE:
            active += 1
            blocked += worker.blocked_slots
    counts = Counts(
        by_status=tuple(tasks.items()),
        completed_ever=tasks[TaskStatus.COMPLETED],
        workers_active=active,
        submitted_ever=tasks.total(),
        slots_blocked=blocked,
    )
    return replace(first_read, value=counts)


async def _all_records(read: Read, query: Listing) -> AsyncIterator[Any]:
    """The records of all pages."""
    while True:
        page = (await read(query, STALE)).value
        for record in page[0]:
            yield record
        if page.next is None:
            return
        await asyncio.sleep(0)  # Let the node do other work between two pages.
        query = replace(query, cursor=page.next)


async def _first_nonempty_page(read: Read, query: Listing, reading: Reading) -> QueryResult[Any]:
    """Skip the empty pages, whose cursors name hidden records."""
    result = await read(query, reading)
    while not result.value[0] and result.value.next is not None:
        await asyncio.sleep(0)  # Let the node do other work between two pages.
        query = replace(query, cursor=result.value.next)
        result = await read(query, Reading(Consistency.STALE, result.index))
    return result
