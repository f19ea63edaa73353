"""Workflows survive workers and leaders that are killed or frozen, and a full cluster."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path

import pytest

from quorate import Client, Worker, WorkerSettings, webhook
from tests.test_deadly_tasks import supervised
from tests.waiting import until
from tests.worker.steps import exposed_flows as flows
from tests.worker.steps.trail import noted
from tests.worker.webhook_receiver import receiving

pytestmark = pytest.mark.faults

LOST = "the worker was lost 3 times while it ran only this task"


@pytest.fixture
def start(start_cluster):
    settings = {"nodes": 1, "workers": 1, "lease_seconds": 2, "modules": (flows.__name__,)}
    return lambda **own: start_cluster(**settings | own)


@pytest.fixture
def trail(tmp_path):
    return str(tmp_path / "trail")


def open_gate(trail):
    Path(f"{trail}.open").touch()


async def reached(trail, word, times=1):
    await asyncio.to_thread(until, lambda: noted(trail).count(word) >= times)


async def test_another_worker_finishes_a_compensation(start, trail):
    cluster = await start()
    async with Client(cluster.urls) as client, asyncio.timeout(90):
        handle = await client.submit(flows.saga, trail)
        while not await handle.steps():
            await client.steps_page(handle.id, wait=1)
        await handle.cancel()
        await reached(trail, "waits")

        await cluster.kill("worker1")
        open_gate(trail)
        await cluster.start_worker("worker2")

        assert (await handle.ended())["status"] == "cancelled"
    assert noted(trail) == ["before", "waits", "waits", "after"]


async def test_a_parent_wakes_when_its_child_has_killed_three_workers(start):
    cluster = await start(workers=0)
    async with Client(cluster.urls) as client, supervised(cluster, "worker1"):
        handle = await client.submit(flows.parent)

        assert LOST in await handle.result(timeout=120)


async def test_a_worker_that_was_frozen_saves_and_starts_nothing(start, trail):
    cluster = await start(slots=1)
    async with Client(cluster.urls) as client, asyncio.timeout(90):
        handle = await client.submit(flows.gated, trail)
        await reached(trail, "waits")
        cluster.freeze("worker1")
        open_gate(trail)
        await cluster.start_worker("worker2")
        second = await handle.result()
        await cluster.kill("worker2")

        cluster.thaw("worker1")
        open_gate(f"{trail}2")
        first = await (await client.submit(flows.gated, f"{trail}2")).result()

        assert (await handle.steps())[1]["result"] == second != first
    assert noted(trail) == ["before", "waits", "waits", "after"]


async def test_only_the_workflow_that_kills_its_workers_fails(start, trail):
    cluster = await start(slots=200)
    async with Client(cluster.urls) as client, asyncio.timeout(180):
        handles = await client.submit_many(flows.gated.submission(trail) for _ in range(199))
        await reached(trail, "waits", 199)

        await cluster.kill("worker1")
        async with supervised(cluster, "worker2"):
            await reached(trail, "waits", 2 * 199)  # They go on side by side.
            crashing = await client.submit(flows.crashing)
            await reached(trail, "waits", 2 * 199 + 1)
            open_gate(trail)
            ended = Counter([(await each.ended())["status"] for each in handles])
            error = (await crashing.ended())["error"]

    assert (ended, noted(trail).count("before")) == ({"completed": 199}, 199)
    assert error.startswith("StepFailed")
    assert LOST in error


async def test_no_step_and_no_notification_is_repeated_when_leaders_die(start, trail, monkeypatch):
    cluster = await start(nodes=3, lease_seconds=15)
    async with Client(cluster.urls) as client, asyncio.timeout(120):
        leader = await cluster.wait_ready()
        handle = await client.submit(flows.long.using(notify="hook"), trail)

        for number in ("10", "499"):
            await reached(trail, number)
            await cluster.kill(leader)
            await cluster.start_node(leader)
            leader = await cluster.wait_ready()
        await handle.result()

        (delivery,) = [each["id"] async for each in client.tasks(type="hook")]
        with receiving(monkeypatch) as receiver:
            receiver.answers.append(503)
            hook = webhook("hook", url=receiver.url, secrets=["whsec_" + "a" * 32])
            worker = Worker([hook], WorkerSettings(urls=cluster.urls))
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await client.handle(delivery).result()
                worker.stop()

    assert [headers["webhook-id"] for _, headers in receiver.requests] == [delivery] * 2
    assert noted(trail) == [str(number) for number in range(500)]


async def test_a_parent_gives_its_slot_to_its_children_when_the_disk_is_full(start, trail):
    cluster = await start(slots=1, lease_seconds=15, disk_limit=24 << 20)
    async with Client(cluster.urls) as client:
        handle = await client.submit(flows.large, trail)

        await reached(trail, str(9 * 900_000))
        assert (await handle.task())["deliveries"] > 2
