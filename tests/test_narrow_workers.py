"""A narrow link to a worker makes its tasks slow to arrive. None of them runs twice."""

import asyncio
import os
from contextlib import asynccontextmanager

import pytest

from quorate import Client, Worker, WorkerSettings, task
from quorate.chaos.lab.tcp_proxy import Direction, Relay
from tests.served_nodes import ServedNodes


@asynccontextmanager
async def narrow_worker(nodes, handler, *, bytes_per_second, **settings):
    relay = await Relay.start(nodes.urls["node1"].removeprefix("http://"))
    relay.throttle(bytes_per_second)
    worker = Worker([handler], WorkerSettings(urls=f"http://{relay.address}", **settings))
    running = asyncio.create_task(worker.run())
    try:
        yield relay
    finally:
        await relay.heal()
        running.cancel()
        await asyncio.wait([running])
        await relay.stop()


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("count", "size", "mbit", "lease_seconds", "settings"),
    [
        pytest.param(4, 300_000, 2, 6, {}, marks=pytest.mark.long),
        pytest.param(8, 900_000, 2, 15, {}, marks=pytest.mark.search),
        pytest.param(200, 200_000, 10, 15, {"slots": 100}, marks=pytest.mark.search),
        pytest.param(1, 4_000_000, 2, 15, {}, marks=pytest.mark.search),
    ],
)
async def test_each_task_crosses_the_link_once(
    tmp_path, count, size, mbit, lease_seconds, settings
):
    runs = []

    @task("measure")
    async def measure(context, text: str):
        runs.append(context.task_id)
        return len(text)

    async with (
        ServedNodes(tmp_path, 1, lease_seconds=lease_seconds) as nodes,
        Client(nodes.urls["node1"]) as client,
    ):
        await nodes.start_all()
        handles = [await client.submit(measure, os.urandom(size // 2).hex()) for _ in range(count)]

        async with narrow_worker(
            nodes, measure, bytes_per_second=mbit * 125_000, **settings
        ) as link:
            assert {await handle.result(120) for handle in handles} == {size}

    assert len(runs) == count
    assert link.bytes_taken(Direction.FROM_TARGET) < 1.1 * count * size
