"""Does what each line of its input says, and prints a number, as program.mjs does."""

from __future__ import annotations

import asyncio
import json
import os
import sys

import uvloop

from benchmarks.typescript_parts.handlers import add
from quorate import Client, Worker, WorkerSettings


async def _submit(client: Client, queue: str, count: int, callers: int) -> None:
    handler = add.using(queue=queue)

    async def call() -> None:
        for a in range(count // callers):
            await client.submit(handler, a, 1)

    await asyncio.gather(*(call() for _ in range(callers)))


async def _main() -> None:
    url, workers = os.environ["QUORATE_URL"], []
    async with Client(url) as client, asyncio.TaskGroup() as group:
        while line := await asyncio.to_thread(sys.stdin.readline):
            name, queue, *numbers = json.loads(line)
            if name == "submit":
                await _submit(client, queue, *numbers)
            else:
                settings = WorkerSettings(urls=(url,), queues=(queue,), slots=numbers[0])
                workers.append(group.create_task(Worker([add], settings).run()))
            print(0, flush=True)
        for each in workers:
            each.cancel()


if __name__ == "__main__":
    uvloop.run(_main())
