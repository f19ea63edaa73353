"""Clients that constantly submit and read through every node: `load_client URL,URL,URL`.

They only use `quorate.Client`, of either the released or the current program. They print one JSON
line for each call, with times of the host's monotonic clock. After SIGTERM, they end when the open
calls are answered.
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
import time
from collections import deque
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any
from uuid import uuid4

from quorate import Client, OutcomeUnknown, QuorateError, RequestRefused, Submission
from quorate.runtime.child_process import hold_on_to_parent

PAUSE_SECONDS = 0.2
# A round has some thirty writes. Every restart replays them, so more would only slow the test down.
ROUND_PAUSE_SECONDS = 1.5
REMEMBERED = 20
MANY: dict[str, Any] = {  # Every option of a submission, so that the log contains all of them.
    "priority": "high",
    "max_attempts": 2,
    "backoff": {"initial": 0.1, "multiplier": 2, "max": 1, "jitter": 0.5},
    "timeout": 60,
    "ttl": 3_600,
    "retention": 60,
    "requires": ["operated"],
    "meta": {"by": "an operator"},
}


async def call(name: str, task_id: str, answer: Awaitable[object]) -> bool:
    """Await *answer*; record how long it took and whether it arrived."""
    began, error = time.monotonic(), ""
    try:
        await answer
    except QuorateError as raised:
        error = repr(raised)
    row = {"f": name, "id": task_id, "invoked": began, "returned": time.monotonic(), "error": error}
    sys.stdout.write(json.dumps(row) + "\n")
    sys.stdout.flush()
    return not error


async def use(urls: list[str], ended: asyncio.Event) -> None:
    """Submit and read until *ended*, through the first of *urls* that answers."""
    acknowledged: deque[str] = deque(maxlen=REMEMBERED)
    async with Client(urls) as client:
        while not ended.is_set():
            task_id = str(uuid4())
            if await call("submit", task_id, client.submit("noop", id=task_id)):
                acknowledged.append(task_id)
            if acknowledged:
                await call("task", acknowledged[0], client.task(acknowledged[0]))
            await asyncio.sleep(PAUSE_SECONDS)


async def operate(urls: list[str], ended: asyncio.Event) -> None:
    """Repeat every operation that is written to the log, until *ended*."""
    async with Client(urls) as client:
        while not ended.is_set():
            queue = f"operated-{uuid4().hex[:8]}"
            # While a node is replaced, a lease may be lost, and so may the response to a call that
            # is unsafe to repeat. All other calls must succeed.
            with suppress(RequestRefused, OutcomeUnknown):
                await operate_once(client, queue)
            await asyncio.sleep(ROUND_PAUSE_SECONDS)


async def operate_once(client: Client, queue: str) -> None:
    """Fill *queue*, work as its worker, change its settings, and delete everything again."""
    submissions = [Submission("operated", number, queue=queue, **MANY) for number in range(6)]
    await client.submit_many(submissions)
    for _ in range(2):
        await client.submit("operated", "keyed", queue=queue, idempotency_key=queue)
    session = await client.register(name=queue, queues=[queue], tags=["operated"], slots=8)
    worker = session["worker_id"]
    leased = await client.lease(worker, slots=8, wait=1)
    await client.heartbeat(worker, [task["lease_token"] for task in leased])
    for task, end in zip(leased, ("complete", "fail", "die", "release", "cancel"), strict=False):
        await settle(client, task["id"], task["lease_token"], end)
    await client.pause_queue(queue)
    await client.resume_queue(queue)
    async for dead in client.dead_letters(queue=queue):
        await client.retry_dead_letter(dead["id"])
        await client.retry(await cancelled(client, dead["id"]))
    await client.retry_dead_letters(queue=queue)
    await client.drain(worker)
    await client.leave(worker)
    await client.purge_queue(queue)


async def settle(client: Client, task_id: str, token: int, end: str) -> None:
    """Report the progress of a run, and then its *end*."""
    await client.progress(task_id, token, {"percent": 50})
    match end:
        case "complete":
            await client.complete(task_id, token, {"answer": 42})
        case "fail" | "die":
            await client.fail(task_id, token, "asked to", retry=end == "fail")
        case "release":
            await client.release(task_id, token)
        case "cancel":
            await client.cancel(task_id)


async def cancelled(client: Client, task_id: str) -> str:
    """Cancel a waiting task, and return its id."""
    await client.cancel(task_id)
    return task_id


async def main(urls: list[str]) -> None:
    """Start one submitting client per node, and one more client for all other operations."""
    ended = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    sessions = [use([*urls[first:], *urls[:first]], ended) for first in range(len(urls))]
    await asyncio.gather(operate(urls, ended), *sessions)


if __name__ == "__main__":
    hold_on_to_parent()
    asyncio.run(main(sys.argv[1].split(",")))
