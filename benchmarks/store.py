"""Compare puts to the store with submissions of tasks, on three nodes.

    python benchmarks/store.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from statistics import median
from uuid import uuid4

import uvloop

from benchmarks.results import Result, Results
from benchmarks.task_cluster.measures import task_cluster
from quorate import Client

ROUNDS = 5
ROUND_SECONDS = 1.0
VALUE = bytes(200)


async def measure() -> Results:
    """Alternate between the two, so that a noisy host slows both."""
    results = {}
    async with task_cluster() as built, Client(built.urls) as client:
        bucket = client.bucket("results")

        def put() -> Awaitable[object]:
            return bucket.put(str(uuid4()), VALUE, ttl=86_400, evictable=True)

        def submit() -> Awaitable[object]:
            return client.submit("unserved", VALUE)

        for count in (1, 64):
            rates = [(await _rate(put, count), await _rate(submit, count)) for _ in range(ROUNDS)]
            results[f"puts_per_submission_{count}"] = Result(
                value=median(puts / submissions for puts, submissions in rates),
                details={"puts_per_second": round(median(puts for puts, _ in rates))},
            )
    return results


async def _rate(request: Callable[[], Awaitable[object]], in_flight: int) -> float:
    began, done = time.monotonic(), 0

    async def repeat() -> None:
        nonlocal done
        while time.monotonic() < began + ROUND_SECONDS:
            await request()
            done += 1

    await asyncio.gather(*(repeat() for _ in range(in_flight)))
    return done / (time.monotonic() - began)


if __name__ == "__main__":
    print(json.dumps({key: result.report() for key, result in uvloop.run(measure()).items()}))
