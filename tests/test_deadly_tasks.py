"""Workers are killed, from outside or by a task; the other tasks still complete."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest

from quorate.client.client import Client
from quorate.node.local.cluster import LocalCluster
from tests.conftest import StartCluster
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

LEASE_SECONDS = 1.5


SLOTS = 200
CRITICAL = 9


async def start(start_cluster: StartCluster, slots: int) -> LocalCluster:
    modules = ("tests.deadly_handlers",)
    return await start_cluster(
        nodes=1, workers=0, slots=slots, lease_seconds=LEASE_SECONDS, modules=modules
    )


async def test_the_tasks_of_a_killed_worker_run_again_side_by_side(
    start_cluster: StartCluster,
) -> None:
    cluster = await start(start_cluster, SLOTS)
    async with Client(cluster.urls) as client, asyncio.timeout(60):
        handles = [await client.submit("harmless", 4) for _ in range(SLOTS)]
        await cluster.start_worker("worker1")
        await until_running(client, handles[-1].id)

        await cluster.kill("worker1")
        await cluster.start_worker("worker2")
        tasks = [await each.ended() for each in handles]

    assert {(task["status"], task["deliveries"]) for task in tasks} == {("completed", 2)}
    assert max(task["started_at"] for task in tasks) < min(task["finished_at"] for task in tasks)


async def test_a_long_task_of_a_killed_worker_keeps_no_other_task_waiting(
    start_cluster: StartCluster,
) -> None:
    cluster = await start(start_cluster, slots=8)
    async with Client(cluster.urls) as client, asyncio.timeout(50):
        long = await client.submit("harmless", 600)
        await cluster.start_worker("worker1")
        await until_running(client, long.id)
        await cluster.kill("worker1")
        await cluster.start_worker("worker2")
        await until_running(client, long.id, deliveries=2)

        urgent = await client.submit("harmless", 0, priority=CRITICAL)
        result = await urgent.result()
        beside = await client.task(long.id)
        await cluster.kill("worker2")

    assert (result, beside["status"]) == ("done", "processing")


async def test_only_the_task_that_kills_its_workers_fails(start_cluster: StartCluster) -> None:
    cluster = await start(start_cluster, SLOTS)
    async with Client(cluster.urls) as client, asyncio.timeout(110):
        harmless = [await client.submit("harmless", 0.3) for _ in range(SLOTS - 1)]
        deadly = await client.submit("deadly")

        async with supervised(cluster, "worker1"):
            statuses = {(await each.ended())["status"] for each in harmless}
            ended = await deadly.ended()

    assert statuses == {"completed"}
    assert (ended["status"], ended["attempts"]) == ("failed", 0)
    assert ended["error"] == "the worker was lost 3 times while it ran only this task"
    assert ended["deliveries"] <= 13  # Two losses, eight that halve 200 suspects, and three alone.


async def test_a_long_task_survives_ten_deployments_that_kill_its_worker(
    start_cluster: StartCluster,
) -> None:
    cluster = await start(start_cluster, slots=4)
    async with Client(cluster.urls) as client, asyncio.timeout(110):
        long = await client.submit("harmless", 900)

        async def has_status(worker_id: str, status: str) -> bool:
            return (await client.worker(worker_id))["status"] == status

        for deployment in range(1, 11):
            worker = await cluster.start_worker("worker1")
            await until_running(client, long.id, deployment)
            worker_id = (await client.task(long.id))["worker_id"] or ""
            worker.signal(signal.SIGINT)
            await wait_until(partial(has_status, worker_id, "draining"), "the drain")
            await cluster.kill("worker1")
            await wait_until(partial(has_status, worker_id, "lost"), "the loss")
            task = await client.task(long.id)
            assert (task["status"], task["attempts"], task["error"]) == ("pending", 0, None)


async def until_running(client: Client, task_id: str, deliveries: int = 1) -> None:
    async def is_running() -> bool:
        task = await client.task(task_id)
        return task["status"] == "processing" and task["deliveries"] >= deliveries

    await wait_until(is_running, f"delivery {deliveries} of task {task_id}")


@asynccontextmanager
async def supervised(cluster: LocalCluster, name: str) -> AsyncIterator[None]:
    supervisor = asyncio.create_task(keep_running(cluster, name))
    try:
        yield
    finally:
        supervisor.cancel()
        with suppress(asyncio.CancelledError):
            await supervisor


async def keep_running(cluster: LocalCluster, name: str) -> None:
    """Restart the worker whenever it ends, as a supervisor does."""
    while True:
        worker = await cluster.start_worker(name)
        await worker.wait()
