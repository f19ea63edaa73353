"""Handlers that search all tasks: task lists, failure groups, and bulk actions.

The node that receives the request searches its own state, in steps of a few milliseconds. After
each step, all searches pause for as long as the step took, so that the node can do other work.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TypeVar

from quorate.cluster.results import Answered, Consistency
from quorate.cluster.state_machine.operations.bulk_operations import FILTERS_FROM
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.searches.failures import FAILURE_STEP_MS, FailureGroup, joined
from quorate.cluster.state_machine.searches.queries import CountTasks, ListTasks, TaskPage
from quorate.gateway.api.queues import started
from quorate.gateway.api.tasks import page
from quorate.gateway.schema import queries, serializers, task_filters, timestamps
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import FRESH, Reading
from quorate.gateway.schema.response_sizes import ANSWER_BYTES_MAX, tasks_fitting
from quorate.gateway.server import turns
from quorate.gateway.server.calls import Call, Reply
from quorate.gateway.server.service import Service
from quorate.gateway.wire.ids import wall_ms

PAGE_SECONDS = 2.0  # After this time, a page is returned even if it is not full.
SEARCH_SECONDS = 60.0  # Time limit for requests that have to examine all tasks.

A = TypeVar("A")


async def list_tasks(call: Call) -> Reply:
    """`GET /tasks`: one page, newest first."""
    query, reading = queries.listing(call.query)
    answered = await _found(call.service, query, reading)
    tasks = await turns.each(serializers.task, answered.value.tasks)
    listed = {
        "tasks": tasks,
        "count": len(tasks),
        "next": queries.cursor_text(queries.TASKS, answered.value.next),
    }
    return Reply(listed, headers=read_headers(answered, reading))


async def list_failures(call: Call) -> Reply:
    """`GET /tasks/failures`: groups of failed tasks, sorted by latest failure, newest first."""
    query, limit, reading = queries.failure_listing(call.query)
    until_ms = (wall_ms() // FAILURE_STEP_MS + 1) * FAILURE_STEP_MS
    query = replace(query, until_ms=until_ms)
    until = _end_of_search()
    answered = await call.service.read(query, reading)
    groups: dict[tuple[str, str], FailureGroup] = {}
    others = 0
    while True:
        for group in answered.value.groups:
            key = group.type, group.pattern
            if key in groups:
                groups[key] = joined(groups[key], group)
            elif len(groups) < limit:
                groups[key] = group
            else:
                others += group.failures
        if answered.value.next is None:
            break
        query = replace(query, cursor=answered.value.next)
        answered = await _next(call.service, query, answered.index, until)
    failures = [serializers.failure_group(group) for group in groups.values()]
    listed = {
        "failures": failures,
        "count": len(failures),
        "others": others,
        "until": timestamps.written(until_ms),
        "step_seconds": FAILURE_STEP_MS // 1000,
    }
    return Reply(listed, headers=read_headers(answered, reading))


async def retry(call: Call) -> Reply:
    """`POST /tasks/retry`: retry the tasks that match."""
    return await _act(call, OperationKind.RETRY)


async def cancel(call: Call) -> Reply:
    """`POST /tasks/cancel`: cancel the tasks that match."""
    return await _act(call, OperationKind.CANCEL)


async def delete(call: Call) -> Reply:
    """`POST /tasks/delete`: remove the tasks that match."""
    return await _act(call, OperationKind.DELETE)


async def _act(call: Call, kind: OperationKind) -> Reply:
    """Start an operation on the tasks that match or, in a dry run, only count these tasks."""
    queries.nothing(call.query)
    request = await call.parse(lambda body: task_filters.action(body.value, kind), empty={})
    if request.is_dry_run:
        return await _count(call.service, CountTasks(kind, request.command.filter))
    await call.service.check_rules(FILTERS_FROM, "this action")
    return await started(call, request.command)


async def _count(service: Service, query: CountTasks) -> Reply:
    until = _end_of_search()
    answered = await service.read(query, FRESH)
    matching = answered.value.matching
    while answered.value.next is not None:
        query = replace(query, cursor=answered.value.next)
        answered = await _next(service, query, answered.index, until)
        matching += answered.value.matching
    return Reply({"matching": matching}, headers=read_headers(answered))


async def _found(service: Service, query: ListTasks, reading: Reading) -> Answered[TaskPage]:
    """Search until the page is full, no tasks are left, or `PAGE_SECONDS` have passed."""
    until = asyncio.get_running_loop().time() + PAGE_SECONDS
    answered = await page(service, lambda limit: replace(query, limit=limit), query.limit, reading)
    tasks, following = answered.value
    while following is not None and len(tasks) < query.limit and _is_before(until):
        more = replace(query, limit=query.limit - len(tasks), cursor=following)
        answered = await _next(service, more, answered.index, until + SEARCH_SECONDS)
        found = answered.value.tasks
        fitting = tasks_fitting((*tasks, *found), ANSWER_BYTES_MAX) if found else len(tasks)
        if fitting < len(tasks) + len(found):
            if fitting > len(tasks):
                more = replace(more, limit=fitting - len(tasks))
                answered = await service.read(more, Reading(Consistency.STALE, answered.index))
                tasks, following = (*tasks, *answered.value.tasks), answered.value.next
            break
        tasks, following = (*tasks, *found), answered.value.next
    return replace(answered, value=TaskPage(tasks, following))


async def _next(service: Service, query: Query[A], index: int, until: float) -> Answered[A]:
    """Run the next step of a search, then pause for as long as the step took.

    Raises:
        Problem: the search has taken too long, or the node is stopping.
    """
    clock = asyncio.get_running_loop()
    async with service.searching:
        if service.is_stopping:
            raise Problem("stopping", "the node is stopping: use another node")
        began = clock.time()
        if began > until:
            detail = f"the search did not finish within {SEARCH_SECONDS:g} s: use more filters"
            raise Problem("overloaded", detail)
        answered = await service.read(query, Reading(Consistency.STALE, index))
        await asyncio.sleep(clock.time() - began)
    return answered


def _end_of_search() -> float:
    return asyncio.get_running_loop().time() + SEARCH_SECONDS


def _is_before(until: float) -> bool:
    return asyncio.get_running_loop().time() < until
