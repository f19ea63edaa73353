"""Measure the cost of 1,000 callers that wait for steps, beside those that wait for results.

    python benchmarks/waiters.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from statistics import median
from typing import Any

import uvloop

from benchmarks.host import cpu_seconds_of
from benchmarks.results import Result, Results, rounded
from benchmarks.task_cluster.measures import task_cluster
from quorate import Client, Handle, Submission

PAIRS = 10
CALLERS = 1_000
POLLS = 3  # Of each caller in a turn. A node does nothing between the start and the end of one.
POLL_SECONDS = 1

WAITS: dict[str, Callable[[Handle[Any]], Awaitable[Any]]] = {
    "step": lambda handle: handle.step("link", timeout=POLL_SECONDS),
    "result": lambda handle: handle.result(timeout=POLL_SECONDS),
}


async def measure() -> Results:
    """The same callers take turns with both kinds of waits, in changing order."""
    async with task_cluster() as built, Client(built.urls) as client:
        nodes = [built.cluster.children[name].pid for name in built.cluster.places]
        handles = await client.submit_many(Submission("unserved") for _ in range(CALLERS))
        seconds: dict[str, list[float]] = {kind: [] for kind in WAITS}
        for pair in range(PAIRS + 1):
            for kind in sorted(WAITS, reverse=bool(pair % 2)):
                before = sum(map(cpu_seconds_of, nodes))
                for _ in range(POLLS):
                    ends = await asyncio.gather(*map(WAITS[kind], handles), return_exceptions=True)
                    assert all(type(end) is TimeoutError for end in ends), ends
                seconds[kind].append(sum(map(cpu_seconds_of, nodes)) - before)
    # The first pair warms the nodes up.
    ratios = [step / result for step, result in zip(*seconds.values(), strict=True)][1:]
    details = {"pairs": rounded(ratios)}
    return {"step_waiters_cpu_ratio": Result(value=median(ratios), bar=1, details=details)}


if __name__ == "__main__":
    print(json.dumps({key: result.report() for key, result in uvloop.run(measure()).items()}))
