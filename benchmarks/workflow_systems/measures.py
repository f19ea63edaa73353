"""The four measurements, the same for each system. Each prints `[variant, column, value]`."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable
from statistics import median

IS_WORKER = sys.argv[1:] == ["worker"]
CALLERS, LOAD_SECONDS, CHILDREN, REPEATS = (
    (2, 0.2, 3, 1) if "quick" in sys.argv else (64, 6, 1_000, 20)
)
SETTLE_SECONDS = 0.15  # A new workflow has begun to wait for its signal by then.

# Runs a workflow with this many steps or children, each of which returns its number, and returns
# their sum.
Workflow = Callable[[int], Awaitable[int]]
# Sends the signal, and returns the monotonic time at which the workflow went on.
Signal = Callable[[], Awaitable[float]]


async def ten_steps(variant: str, workflow: Workflow) -> None:
    """The time from the start to the result, for one workflow at a time."""
    await _milliseconds(workflow, 10)
    _report(
        variant, "ten_steps", median([await _milliseconds(workflow, 10) for _ in range(REPEATS)])
    )


async def rate(variant: str, workflow: Workflow) -> None:
    """Workflows a second, with callers that each wait for a result before they start the next."""
    began = time.monotonic()

    async def call() -> int:
        count = 0
        while time.monotonic() < began + LOAD_SECONDS:
            await _milliseconds(workflow, 3)
            count += 1
        return count

    counts = await asyncio.gather(*(call() for _ in range(CALLERS)))
    _report(variant, "rate", sum(counts) / (time.monotonic() - began))


async def children(variant: str, workflow: Workflow) -> None:
    """The time from the start of a parent to its result."""
    await _milliseconds(workflow, 2)
    _report(variant, "children", await _milliseconds(workflow, CHILDREN))


async def signal(variant: str, start: Callable[[], Awaitable[Signal]]) -> None:
    """The time from sending a signal until the workflow goes on, in another process."""
    delays = []
    for _ in range(REPEATS):
        send = await start()
        await asyncio.sleep(SETTLE_SECONDS)
        began = time.monotonic()
        delays.append((await send() - began) * 1e3)
    _report(variant, "signal", median(delays))


async def _milliseconds(workflow: Workflow, count: int) -> float:
    began = time.monotonic()
    assert await workflow(count) == sum(range(count))
    return (time.monotonic() - began) * 1e3


def _report(variant: str, column: str, value: float) -> None:
    print(json.dumps([variant, column, round(value, 2)]), flush=True)
