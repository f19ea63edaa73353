"""An async task that waits, in the system that `SYSTEM` names, with `SLOTS` of them at once.

Without `SLOTS`, the system has its defaults. `fill COUNT` submits tasks, and `work` runs a worker.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable

import uvloop
from comparison import task_log

WAIT_SECONDS = 0.1
CALLERS = 32
MODULE = "comparison.waiting_tasks"
SYSTEM, SLOTS, URL = (os.environ[name] for name in ("SYSTEM", "SLOTS", "SERVER_URL"))


async def wait(number: int) -> None:
    await asyncio.sleep(WAIT_SECONDS)
    task_log.note(number, "")


async def send_all(send: Callable[[int], Awaitable[object]], count: int) -> None:
    numbers = iter(range(count))

    async def call() -> None:
        for number in numbers:
            await send(number)

    await asyncio.gather(*(call() for _ in range(CALLERS)))


def become(*command: str, slots_option: str) -> None:
    options = [slots_option, SLOTS] if SLOTS else []
    os.execv(sys.executable, [sys.executable, "-m", *command, *options])  # noqa: S606


if SYSTEM == "quorate":
    from quorate import Client, task

    handler = task("wait")(wait)

    async def fill(count: int) -> None:
        async with Client(URL) as client:
            for start in range(0, count, 500):
                await client.submit_many(map(handler.submission, range(count)[start : start + 500]))

    async def work() -> None:
        become("quorate", "worker", MODULE, "--url", URL, slots_option="--slots")

elif SYSTEM == "taskiq":
    from taskiq_redis import RedisStreamBroker

    broker = RedisStreamBroker(URL, consumer_id="0")  # By default, it would skip the backlog.
    kicker = broker.register_task(wait, "wait")

    async def fill(count: int) -> None:
        await broker.startup()
        await send_all(kicker.kiq, count)
        await broker.shutdown()

    async def work() -> None:
        options = "--workers", "1", "--log-level", "WARNING"
        become("taskiq", "worker", f"{MODULE}:broker", *options, slots_option="--max-async-tasks")

else:
    from repid import RedisServer, Repid, Router

    server = RedisServer(URL, batch_size=100) if SLOTS else RedisServer(URL)
    app, router = Repid(title="waiting", version="1"), Router()
    app.servers.register_server("default", server, is_default=True)
    router.actor(wait)
    app.include_router(router)

    async def send(number: int) -> None:
        payload, headers = {"number": number}, {"topic": "wait"}
        await app.send_message_json(channel="default", payload=payload, headers=headers)

    async def fill(count: int) -> None:
        async with server.connection():
            await send_all(send, count)

    async def work() -> None:
        async with server.connection():
            await (app.run_worker(tasks_limit=int(SLOTS)) if SLOTS else app.run_worker())


if __name__ == "__main__":
    uvloop.run(fill(int(sys.argv[2])) if sys.argv[1] == "fill" else work())
