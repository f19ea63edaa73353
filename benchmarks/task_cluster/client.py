"""The client of the task benchmark, a separate process that is controlled over stdin.

It prepares its submissions before the measurement, and keeps a fixed number of them in flight.
"""

from __future__ import annotations

import asyncio
import gc
import json
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

import uvloop

from benchmarks.control import serve, settings
from quorate import Client, Submission
from quorate.protocol.wire.ids import new_id

WAITING = "benchmark.waiting"  # A task type that no worker serves.
DATA = "x" * 100
KEYS = 100_000  # How many keys and tenants there are in submissions with flow control.
TENANTS = 10_000
LIMIT = "api"

Work = Callable[[], Awaitable[object]]


async def submit_sdk(urls: list[str], *, count: int, outstanding: int) -> dict[str, Any]:
    """Submit *count* tasks that no worker runs, over the client's single connection."""
    async with Client(urls) as client:
        await client.submit(WAITING, DATA)
        return await _timed(
            (lambda: client.submit(WAITING, DATA) for _ in range(count)), outstanding
        )


async def submit_http(urls: list[str], *, count: int, outstanding: int) -> dict[str, Any]:
    """Like `submit_sdk`, but over *outstanding* HTTP connections, each with one POST at a time."""
    parts = urlsplit(urls[0])
    free = [await asyncio.open_connection(parts.hostname, parts.port) for _ in range(outstanding)]
    head = f"POST /tasks HTTP/1.1\r\nHost: {parts.netloc}\r\nContent-Type: application/json\r\n"
    requests = []
    for _ in range(count):
        body = json.dumps({"id": new_id(), "type": WAITING, "data": DATA})
        requests.append(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())

    async def post(request: bytes) -> None:
        reader, writer = connection = free.pop()
        writer.write(request)
        answer = await reader.readuntil(b"\r\n\r\n")
        length = int(answer.lower().partition(b"content-length:")[2].split(b"\r\n")[0])
        await reader.readexactly(length)
        assert answer.startswith(b"HTTP/1.1 201"), answer
        free.append(connection)

    try:
        return await _timed(
            ((lambda request=request: post(request)) for request in requests), outstanding
        )
    finally:
        for _reader, writer in free:
            writer.close()


async def submit_batches(
    urls: list[str], *, count: int, outstanding: int, tasks: int
) -> dict[str, Any]:
    """Submit *count* batches of *tasks* tasks each."""
    async with Client(urls) as client:
        batches = [[Submission(WAITING, DATA) for _ in range(tasks)] for _ in range(count)]
        return await _timed(
            ((lambda batch=batch: client.submit_many(batch)) for batch in batches), outstanding
        )


async def fill(urls: list[str], *, count: int, tasks: int, customers: int) -> dict[str, Any]:
    """Submit *count* batches of *tasks* tasks, spread evenly over *customers* customers."""

    async def submit(batch: int) -> None:
        numbers = range(batch * tasks, (batch + 1) * tasks)
        await client.submit_many(
            [Submission(WAITING, DATA, meta={"customer": f"c{n % customers}"}) for n in numbers]
        )

    async with Client(urls) as client:
        return await _timed(((lambda batch=batch: submit(batch)) for batch in range(count)), 4)


def _flow_control(number: int) -> dict[str, Any]:
    """The flow control options of task *number*.

    Consecutive tasks have different keys and tenants.
    """
    return {
        "key": f"key{number * 7 % KEYS}",
        "tenant": f"tenant{number * 13 % TENANTS}",
        "limits": {LIMIT: 1},
    }


async def queue_up(
    urls: list[str], *, first: int, count: int, batch: int, is_limited: bool
) -> dict[str, Any]:
    """Submit *count* tasks, numbered from *first* on, in batches. Workers run them later."""

    def submission(number: int) -> Submission:
        return Submission("benchmark.noop", None, **_flow_control(number) if is_limited else {})

    async with Client(urls) as client:

        async def submit(begin: int) -> None:
            numbers = range(begin, begin + batch)
            await client.submit_many([submission(number) for number in numbers])

        begins = range(first, first + count, batch)
        outstanding = 4 if batch > 1 else 64
        done = await _timed(((lambda begin=begin: submit(begin)) for begin in begins), outstanding)
        return done | {"operations": count}


async def complete(urls: list[str], *, count: int) -> dict[str, Any]:
    """Resume the paused queue, and pause it again once at least *count* more tasks complete."""
    async with Client(urls) as client:
        before = (await client.health())["completed_tasks"]
        cpu_start = time.process_time()
        await client.resume_queue("default")
        while (await client.health())["completed_tasks"] < before + count:  # noqa: ASYNC110 - the tasks complete in other processes.
            await asyncio.sleep(0.02)
        await client.pause_queue("default")
        return {
            "operations": (await client.health())["completed_tasks"] - before,
            "cpu_seconds": time.process_time() - cpu_start,
        }


async def drain(urls: list[str], *, count: int, queue: str) -> dict[str, Any]:
    """Fill a paused queue, resume it, and wait until all its tasks are completed."""
    async with Client(urls) as client:
        await client.pause_queue(queue)
        for first in range(0, count, 1_000):
            batch = min(1_000, count - first)
            await client.submit_many(
                [Submission("benchmark.noop", None, queue=queue) for _ in range(batch)]
            )
        goal = (await client.health())["completed_tasks"] + count
        start, cpu_start = time.monotonic(), time.process_time()
        await client.resume_queue(queue)
        while (await client.health())["completed_tasks"] < goal:  # noqa: ASYNC110 - the tasks complete in other processes.
            await asyncio.sleep(0.01)
        seconds = time.monotonic() - start
        return {
            "operations": count,
            "seconds": seconds,
            "cpu_seconds": time.process_time() - cpu_start,
            "per_second": count / seconds,
        }


async def sleep(urls: list[str], *, count: int, seconds: float) -> dict[str, Any]:
    """Submit tasks that sleep, and wait until all have ended; count how many each worker ran."""
    async with Client(urls) as client:
        start, cpu_start = time.monotonic(), time.process_time()
        handles = await client.submit_many(
            [Submission("benchmark.sleep", seconds) for _ in range(count)]
        )
        tasks = [await handle.ended(timeout=60) for handle in handles]
        took = time.monotonic() - start
        names = {worker["id"]: worker["name"] for worker in await client.workers()}
    by_worker = Counter(names[task["worker_id"]] for task in tasks)
    return {
        "operations": count,
        "cpu_seconds": time.process_time() - cpu_start,
        "per_second": count / took,
        "by_worker": dict(sorted(by_worker.items())),
    }


async def latencies(urls: list[str], *, count: int, per_second: float) -> dict[str, Any]:
    """Submit at a fixed rate; measure the time until each handler starts and each result arrives.

    Each task is submitted and then awaited, as a user's program would do it.
    """
    starts, results, submits = [], [], []
    async with Client(urls) as client:

        async def one() -> None:
            begun = time.monotonic()
            handle = await client.submit("benchmark.stamp", None)
            submits.append(time.monotonic() - begun)
            started = await handle.result(timeout=30)
            results.append(time.monotonic() - begun)
            starts.append(started - begun)

        await one()
        for kept in (starts, results, submits):
            kept.clear()
        gc.freeze()
        cpu_start, begun = time.process_time(), time.monotonic()
        async with asyncio.TaskGroup() as group:
            for number in range(count):
                await asyncio.sleep(max(0.0, begun + number / per_second - time.monotonic()))
                group.create_task(one())
        return {
            "operations": count,
            "cpu_seconds": time.process_time() - cpu_start,
            "start_ms": _milliseconds(starts),
            "submit_ms": _milliseconds(submits),
            "result_ms": _milliseconds(results),
        }


async def _timed(work: Iterator[Work], outstanding: int) -> dict[str, Any]:
    """Run and time all calls in *work*, with *outstanding* calls in flight at a time."""
    ready = list(work)
    shared = iter(ready)
    waits: list[float] = []

    async def run() -> None:
        for each in shared:
            begun = time.perf_counter()
            await each()
            waits.append(time.perf_counter() - begun)

    gc.collect()
    gc.freeze()
    start, cpu_start = time.monotonic(), time.process_time()
    await asyncio.gather(*(run() for _ in range(outstanding)))
    seconds = time.monotonic() - start
    waits_ms = _milliseconds(waits)
    return {
        "operations": len(ready),
        "seconds": seconds,
        "cpu_seconds": time.process_time() - cpu_start,
        "per_second": len(ready) / seconds,
        "p50_ms": waits_ms["p50"],
        "p99_ms": waits_ms["p99"],
    }


def _milliseconds(seconds: list[float]) -> dict[str, float]:
    ordered = sorted(seconds)
    return {
        "p50": ordered[len(ordered) // 2] * 1e3,
        "p99": ordered[min(len(ordered) - 1, len(ordered) * 99 // 100)] * 1e3,
        "worst": ordered[-1] * 1e3,
    }


if __name__ == "__main__":
    settings()
    uvloop.run(
        serve(
            {
                "submit_sdk": submit_sdk,
                "submit_http": submit_http,
                "submit_batches": submit_batches,
                "drain": drain,
                "fill": fill,
                "queue_up": queue_up,
                "complete": complete,
                "latencies": latencies,
                "sleep": sleep,
            }
        )
    )
