"""The client and the handlers of `real_use.py`. They also run with the last release."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any

import uvloop
from control import serve, settings

from quorate import Client, Context, Submission, task

TYPE = "benchmark.noop"
QUEUE = "orders"
CALLERS = 64
BATCH_TASKS = 500
BATCH_CALLERS = 4


@task(TYPE)
async def noop(_context: Context, _data: Any) -> None:
    """Do nothing, so that only the queue's own cost is measured."""


async def echo(number: int) -> int:
    return number


@task("benchmark.steps", queue=QUEUE)
async def three_steps(context: Context) -> int:
    return sum([await context.step("echo", echo, number) for number in range(3)])


@task("benchmark.saga", queue=QUEUE)
async def saga(context: Context) -> int:
    """Because it can compensate, the start of its first step is saved too."""
    try:
        return await three_steps(context)
    except asyncio.CancelledError:
        return await context.step("undo", echo, 0)


class Load:
    """The queue is paused except during a drain, and while workflows run."""

    def __init__(self, url: str, *, has_options: bool) -> None:
        self._client = Client([url])
        self._has_options = has_options
        self._numbers = itertools.count()

    async def callers(self, count: int, data: Any) -> None:
        async def submit() -> None:
            for _ in range(count // CALLERS):
                await self._client.submit(TYPE, data, **self._options())

        await asyncio.gather(*(submit() for _ in range(CALLERS)))

    async def batches(self, count: int, data: Any) -> None:
        starts = iter(range(0, count, BATCH_TASKS))

        async def submit() -> None:
            for start in starts:
                size = min(BATCH_TASKS, count - start)
                batch = [Submission(TYPE, data, **self._options()) for _ in range(size)]
                await self._client.submit_many(batch)

        await asyncio.gather(*(submit() for _ in range(BATCH_CALLERS)))

    async def drain(self) -> None:
        await self._client.resume_queue(QUEUE)
        for status in ("pending", "processing"):
            while (await self._client.tasks_page(queue=QUEUE, status=status, limit=1))["tasks"]:  # noqa: ASYNC110 - The tasks run in other processes.
                await asyncio.sleep(0.02)
        await self._client.pause_queue(QUEUE)

    async def workflows(self, count: int, *, compensates: bool) -> None:
        handler = saga if compensates else three_steps

        async def run() -> None:
            for _ in range(count // CALLERS):
                assert await (await self._client.submit(handler)).result() == 3

        await self._client.resume_queue(QUEUE)
        await asyncio.gather(*(run() for _ in range(CALLERS)))
        await self._client.pause_queue(QUEUE)

    async def workers(self) -> int:
        return len(await self._client.workers())

    def _options(self) -> dict[str, Any]:
        if not self._has_options:
            return {"queue": QUEUE}
        number = next(self._numbers)
        return {"queue": QUEUE, "key": f"order-{number}", "meta": {"customer": f"c{number}"}}


if __name__ == "__main__":
    load = Load(**settings())
    operations = (load.callers, load.batches, load.drain, load.workflows, load.workers)
    uvloop.run(serve({each.__name__: each for each in operations}))
