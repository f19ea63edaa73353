"""Workflows survive workers and leaders that are killed or frozen, and a full cluster."""

from __future__ import annotations

import asyncio
import signal
from functools import partial
from pathlib import Path

import pytest

from quorate import Client, Worker, WorkerSettings, webhook
from tests.waiting import until
from tests.worker.hosts import END_SECONDS, running_host
from tests.worker.steps import exposed_flows as flows
from tests.worker.steps.trail import noted
from tests.worker.webhook_receiver import receiving

pytestmark = pytest.mark.faults

LOST = "the worker was lost 3 times while it ran only this task"


@pytest.fixture
def start(start_cluster):
    return partial(start_cluster, workers=1, modules=(flows.__name__,))


@pytest.fixture
def host(command_line):
    with running_host(command_line) as running:
        running.command = command_line.command("worker", flows.__name__, "--url", running.url)
        running.environment |= {"PYTHONPATH": str(Path(__file__).parents[3])}
        yield running


@pytest.fixture
def trail(tmp_path):
    return str(tmp_path / "trail")


def open_gate(trail):
    Path(f"{trail}.open").touch()


async def reached(trail, word):
    await asyncio.to_thread(until, lambda: word in noted(trail))


def test_another_worker_finishes_a_compensation(host, trail):
    first = host.start()
    handle = host.client.submit(flows.saga, trail)
    until(handle.steps)
    handle.cancel()
    until(lambda: "waits" in noted(trail))

    first.kill()
    first.wait()
    open_gate(trail)
    host.start()

    assert handle.ended(END_SECONDS)["status"] == "cancelled"
    assert noted(trail) == ["before", "waits", "waits", "after"]


def test_a_worker_that_was_frozen_saves_and_starts_nothing(host, trail):
    frozen = host.start("--slots=1")
    handle = host.client.submit(flows.gated, trail)
    until(lambda: "waits" in noted(trail))
    frozen.send_signal(signal.SIGSTOP)
    open_gate(trail)
    other = host.start()
    assert handle.result(END_SECONDS) == other.pid
    other.terminate()
    other.wait()

    frozen.send_signal(signal.SIGCONT)
    open_gate(f"{trail}2")

    assert host.client.submit(flows.gated, f"{trail}2").result(END_SECONDS) == frozen.pid
    assert handle.steps()[1]["result"] == other.pid
    assert noted(trail) == ["before", "waits", "waits", "after"]


def test_a_function_that_kills_three_workers_pauses(host):
    handle = host.client.submit(flows.crashing)

    for _ in range(3):
        assert host.start().wait(END_SECONDS) == -signal.SIGKILL
    host.start()

    until(lambda: handle.status() == "blocked")
    paused = handle.task()["paused"]
    assert paused["step"] == "crash#1"
    assert LOST in paused["error"]


async def test_no_step_and_no_notification_is_repeated_when_leaders_die(start, trail, monkeypatch):
    cluster = await start(nodes=3)
    async with Client(cluster.urls) as client, asyncio.timeout(120):
        leader = await cluster.wait_ready()
        handle = await client.submit(flows.long.using(notify="hook"), trail)

        for number in ("10", "99"):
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
    assert noted(trail) == [str(number) for number in range(100)]


async def test_a_parent_gives_its_slot_to_its_children_when_the_disk_is_full(start, trail):
    cluster = await start(nodes=1, slots=1, disk_limit=24 << 20)
    async with Client(cluster.urls) as client:
        handle = await client.submit(flows.large, trail)

        await reached(trail, str(9 * 900_000))
        assert (await handle.task())["deliveries"] > 2
