"""Burst mode: a worker ends by itself, or says why it cannot do its work."""

import asyncio
import logging

import pytest

from quorate import Client, Context, Worker, WorkerSettings, batch_task, task
from quorate.base.errors import NoQuorum, QuorateError
from tests.ports import next_port
from tests.served_nodes import ServedNodes

pytestmark = pytest.mark.slow


@task(name="leaf")
async def leaf(number: int) -> int:
    return number


@task(name="tree")
async def tree(context: Context) -> int:
    return await context.step("a", leaf, 1) + await context.step("b", leaf, 2)


@batch_task(name="items", size=10, wait=1)
async def items(numbers: list[int]) -> list[int]:
    return numbers


@pytest.fixture
async def url(tmp_path):
    async with ServedNodes(tmp_path, 1) as nodes:
        await nodes.start_all()
        yield nodes.urls["node1"]


async def burst(url, **settings):
    async with asyncio.timeout(30):
        await Worker([leaf, tree, items], WorkerSettings(urls=url, burst=True, **settings)).run()


async def test_it_runs_all_that_is_due_and_names_what_remains(url, caplog):
    caplog.set_level(logging.INFO)
    async with Client(url) as client:
        await client.set_queue("slow", rate="1/s")
        await client.pause_queue("held")
        due = [await client.submit("leaf", 1, queue="slow") for _ in range(3)]
        due += [await client.submit(tree), await client.submit("items", 1)]
        await client.submit("leaf", 1, delay=3_600)
        await client.submit("leaf", 1, queue="held")
        await client.submit("of_another_worker")

        await burst(url, queues=("default", "slow", "held"))

        assert {(await client.task(each.id))["status"] for each in due} == {"completed"}
    assert "no task is due; remaining: 1 delayed, 1 paused" in caplog.messages


async def test_it_fails_in_maintenance_mode(url):
    async with Client(url) as client:
        await client.begin_maintenance()

    with pytest.raises(QuorateError, match="the cluster is in maintenance mode"):
        await burst(url)


async def test_it_fails_if_no_node_answers(monkeypatch):
    monkeypatch.setattr("quorate.worker.burst.PATIENCE_SECONDS", 0.1)

    with pytest.raises(NoQuorum, match="the cluster is unreachable"):
        await burst(f"http://127.0.0.1:{next_port()}")


def test_the_command_refuses_to_reload(command_line):
    nowhere = f"http://127.0.0.1:{next_port()}"
    ended = command_line.run("worker", "--reload", "--url", nowhere, QUORATE_BURST="1")

    assert ended.returncode != 0
    assert "--burst cannot be combined with --reload" in ended.stderr


@pytest.mark.long
@pytest.mark.parametrize(("in_maintenance", "text"), [(False, "none"), (True, "maintenance")])
async def test_several_processes_end_and_are_not_replaced(url, command_line, in_maintenance, text):
    async with Client(url) as client:
        await client.submit("echo", 1)
        if in_maintenance:
            await client.begin_maintenance()

    arguments = ("worker", "--burst", "--workers", "2", "--url", url)
    ended = await asyncio.to_thread(command_line.run_fresh, *arguments)

    output = ended.stdout + ended.stderr
    assert (bool(ended.returncode), text in output) == (in_maintenance, True), output
    assert "starting it again" not in output
