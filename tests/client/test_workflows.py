"""Workflows through the Python clients and over the WebSocket."""

import asyncio
from decimal import Decimal

import pytest
import pytest_asyncio

from quorate import BlockingClient, Client, InvalidRequest, StepsFull, Submission, TaskEnded
from quorate.client.connection import Connection
from quorate.protocol.wire.ids import new_id
from quorate.worker.tasks import task
from tests.gateway.runs import Run

pytestmark = pytest.mark.asyncio(loop_scope="module")


@task("hook")
def hook(outcome):
    return outcome


@pytest_asyncio.fixture(loop_scope="module")
async def client(url, http):  # noqa: ARG001 - It waits until the node is ready.
    async with Client(url) as client:
        yield client


@pytest.mark.slow
async def test_steps_of_several_pages_come_in_the_order_of_adding(client, http, queue):
    run = await Run(http, queue).start()
    saved = [{"name": f"a#{n}", "result": n} for n in range(1_000)]
    for steps in ([run.child()], saved, [{"name": "child#1", "cancel": True}]):
        await client.add_steps(run.id, run.token, steps)

    steps = await client.handle(run.id).steps()

    assert [step["name"] for step in steps] == ["child#1", *(step["name"] for step in saved)]


async def test_a_blocking_handle_signals_forces_and_retries_from_a_step(url, http, queue):
    run = await Run(http, queue).start()
    await run.add({"name": "a#1", "result": 1})

    def use():
        with BlockingClient(url) as client:
            handle = client.handle(run.id)
            for signal_id in ("a", "a", None):
                handle.signal("paid", Decimal("1.5"), id=signal_id)
            handle.cancel(force=True)
            with pytest.raises(TaskEnded):
                handle.signal("paid")
            handle.retry(from_step="a#1", keep_keys=False, signals="keep")
            return {step["name"]: step["result"] for step in handle.steps()}

    assert await asyncio.to_thread(use) == {"signal:paid#1": "1.5", "signal:paid#2": "1.5"}


@pytest.mark.slow
async def test_a_signal_to_a_full_task_is_not_retried(url, queue):
    async with Client(url, patience_seconds=86_400) as client:
        handle = await client.submit("t", queue=queue)
        await asyncio.gather(*(handle.signal("a", bytes(1_000_000)) for _ in range(15)))

        with pytest.raises(StepsFull):
            await handle.signal("a", bytes(1_000_000))


async def test_dependencies_are_handles_or_ids(client, queue):
    first, second = await client.submit_many([Submission("t", queue=queue)] * 2)

    dependant = await (await client.submit("t", depends_on=(first, second.id))).task()

    assert (dependant["status"], dependant["depends_on"]) == ("blocked", [first.id, second.id])
    with pytest.raises(InvalidRequest, match="depends_on"):
        await client.submit("t", depends_on=[new_id()])


@pytest.mark.parametrize("given", ["an id", iter([]), [Submission("t")]])
async def test_other_forms_of_dependencies_are_not_sent(client, given):
    with pytest.raises(TypeError, match="ids or handles"):
        await client.submit("t", depends_on=given)


@pytest.mark.parametrize("notify", [hook, "hook", {"type": hook, "on": ("cancelled",)}])
async def test_notify_takes_a_handler_a_type_or_a_mapping(client, notify):
    handle = await client.submit("t", notify=notify)

    await handle.cancel()

    (told,) = [each async for each in client.tasks(origin=handle.id)]
    assert (told["type"], told["data"]["status"]) == ("hook", "cancelled")


async def test_a_worker_is_pushed_each_next_run_and_told_only_of_the_forced_end(client, url, queue):
    pushes = asyncio.Queue()
    connection = await Connection.open(url, on_pushed=pushes.put_nowait)
    worker_id = (await client.register(queues=[queue], steps=True))["worker_id"]
    handle = await client.submit("t", queue=queue)
    await connection.ask("offer", {"id": worker_id, "epoch": 1, "slots": 1})

    (first,) = (await pushes.get()).content
    await client.suspend(handle.id, first["lease_token"], [["signal:go#1"]])
    await handle.signal("go", b"\0")
    (second,) = (await pushes.get()).content
    await client.restart(handle.id, second["lease_token"], 5, read={"go": 1})
    (third,) = (await pushes.get()).content
    # An offer makes the node look for leases that have ended without the worker's knowledge.
    await connection.ask("offer", {"id": worker_id, "epoch": 2, "slots": 1})
    await handle.cancel(force=True)
    orders = (await pushes.get()).content
    await connection.close()

    assert (first["steps"], second["steps"]["steps"][0]["result"]) == (None, b"\0")
    assert (third["steps"]["steps"], third["progress"]) == ([], {"checkpoint": 5})
    assert orders["lost"] == [third["lease_token"]]
