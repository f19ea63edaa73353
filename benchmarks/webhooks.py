"""Send webhooks to a silent receiver and to one that limits its rate, with the default options.

    python -m benchmarks.webhooks

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from benchmarks.host import free_ports, scratch_directory
from benchmarks.program import Measurement, main
from benchmarks.results import Result, Results
from quorate import Client, Worker, WorkerSettings, task, webhook
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.worker.webhooks import RESPONSE_SECONDS

SLOTS = 4
PER_SECOND = 5


@dataclass(frozen=True)
class Effort:
    """The size of the workload."""

    to_silent: int
    silent_seconds: float
    to_limited: int
    repeats: int = 1


@task("ordinary")
async def ordinary() -> None:
    """Shares the queue and the worker with the webhooks."""


class Receiver:
    """Takes *per_second* of the *expected* webhooks in each second, while it is not silent."""

    def __init__(self, expected: int, per_second: int) -> None:
        self.answers, self.has_all = asyncio.Event(), asyncio.Event()
        self.requests = 0
        self._missing, self._per_second = set(range(expected)), per_second
        self._by_second: Counter[int] = Counter()

    async def handle(self, request: web.BaseRequest) -> web.Response:
        number = (await request.json())["data"]
        self.requests += 1
        if not self.answers.is_set():
            await self.has_all.wait()
        self._by_second[second := int(time.monotonic())] += 1
        if self._by_second[second] > self._per_second:
            return web.Response(status=429, headers={"Retry-After": "1"})
        self._missing.discard(number)
        if not self._missing:
            self.has_all.set()
        return web.Response()

    async def rest_arrives(self, bar: float | None = None) -> Result:
        """Answer from now on, and measure the time until all webhooks have arrived."""
        began = time.monotonic()
        self.answers.set()
        await self.has_all.wait()
        return Result(value=time.monotonic() - began, bar=bar, details={"requests": self.requests})


@contextlib.asynccontextmanager
async def sending(count: int, receiver: Receiver) -> AsyncIterator[Client]:
    """Start a node and a worker, with *count* webhooks in their queue."""
    http_port, raft_port = free_ports(2)
    async with scratch_directory() as data, RawTestServer(receiver.handle) as server:
        hook = webhook("hook", url=str(server.make_url("/")), secrets=["a" * 32])
        settings = LocalSettings(
            data=data, nodes=1, workers=0, http_port=http_port, raft_port=raft_port
        )
        async with LocalCluster(settings) as cluster, Client(cluster.urls) as client:
            await cluster.start()
            await cluster.wait_ready()
            worker = Worker([hook, ordinary], WorkerSettings(urls=cluster.urls, slots=SLOTS))
            running = asyncio.create_task(worker.run())
            try:
                await worker.joined()
                await client.submit_many(map(hook.submission, range(count)))
                yield client
            finally:
                worker.stop()
                await running


async def _ordinary_seconds(client: Client) -> float:
    began = time.monotonic()
    await (await client.submit(ordinary)).result()
    return time.monotonic() - began


async def silent(effort: Effort) -> Results:
    """The first ordinary task is behind all webhooks."""
    receiver = Receiver(effort.to_silent, effort.to_silent)
    async with sending(effort.to_silent, receiver) as client:
        first, later = await _ordinary_seconds(client), []
        until = time.monotonic() + effort.silent_seconds
        while time.monotonic() < until:
            later.append(await _ordinary_seconds(client))
            await asyncio.sleep(0.1)
        return {
            "first_wait_s": Result(value=first, bar=RESPONSE_SECONDS + 1),
            "later_wait_max_s": Result(value=max(later), bar=1, details={"tasks": len(later)}),
            "recovery_s": await receiver.rest_arrives(),
        }


async def limited(effort: Effort) -> Results:
    """No delivery could be faster than `to_limited / PER_SECOND`."""
    receiver = Receiver(effort.to_limited, PER_SECOND)
    receiver.answers.set()
    async with sending(effort.to_limited, receiver):
        return {"limited_s": await receiver.rest_arrives(bar=180)}


MEASUREMENTS = [
    Measurement(("first_wait_s", "later_wait_max_s", "recovery_s"), silent),
    Measurement(("limited_s",), limited),
]

if __name__ == "__main__":
    sys.exit(main(__doc__, MEASUREMENTS, full=Effort(1_000, 120, 300), quick=Effort(8, 1, 12)))
