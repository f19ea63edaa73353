"""Runs a search in steps. All searches together take at most half the time of a busy node."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any, TypeVar

from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles, CountWaiting
from quorate.cluster.state_machine.read_only.problems.remaining import CountRemaining
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import Reading
from quorate.gateway.server.service import Service

A = TypeVar("A")

SEARCH_SECONDS = 60.0  # Time limit for requests that have to examine all tasks.


async def next_step(service: Service, query: Query[A], index: int, until: float) -> QueryResult[A]:
    """Run the next step of a search. If the log has grown, pause for as long as the step took.

    *index* is the log index that the previous step has read, and *until* the search's deadline.

    Raises:
        Problem: the search has taken too long, or the node is stopping.
    """
    loop = asyncio.get_running_loop()
    async with service.searching:
        if service.is_stopping:
            raise Problem("stopping", "the node is stopping: use another node")
        began = loop.time()
        if began > until:
            detail = f"the search did not finish within {SEARCH_SECONDS:g} s: use more filters"
            raise Problem("overloaded", detail)
        result = await service.read(query, Reading(Consistency.STALE, index))
        await asyncio.sleep(loop.time() - began if result.index > index else 0)
    return result


def end_of_search() -> float:
    """The loop time by which a search that begins now must have ended."""
    return asyncio.get_running_loop().time() + SEARCH_SECONDS


async def run_count(
    service: Service, query: CountTroubles | CountWaiting | CountRemaining, until: float
) -> Any:
    """Take all steps of a count, and return its `Census`."""
    elapsed_ms = max(0, service.replica.cluster_now_ms() - service.replica.machine.cluster_time_ms)
    step: Any = replace(query, elapsed_ms=elapsed_ms)
    result = await next_step(service, step, 0, until)
    while not result.value.is_done:
        step = replace(step, cursor=result.value)
        result = await next_step(service, step, result.index, until)
    return result.value
