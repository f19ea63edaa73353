"""The maintenance mode, refused types and cancelled operations, as clients see them."""

import asyncio

import pytest
import pytest_asyncio

from quorate.base.errors import NoQuorum
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.protocol.wire.ids import new_id

pytestmark = pytest.mark.asyncio(loop_scope="module")

TASK = {"type": "t", "data": 1}


@pytest_asyncio.fixture(loop_scope="module")
async def client(url):
    async with Client(url) as client:
        yield client
        await client.end_maintenance()


def submissions_in_log(replica):
    commands = [each for view in replica.entries().views() for each in view.commands]
    return [each for each in commands if each["op"].startswith("submit")]


@pytest.mark.parametrize(("path", "body"), [("/tasks", TASK), ("/tasks/batch", {"tasks": [TASK]})])
async def test_a_submission_gets_503_and_stays_out_of_the_log(client, http, replica, path, body):
    await client.begin_maintenance("a bad import")
    before = submissions_in_log(replica)

    async with http.post(path, json=body) as answer:
        problem = await answer.json()

    assert (answer.status, answer.headers["Retry-After"]) == (503, "10")
    assert (problem["code"], "a bad import" in problem["detail"]) == ("in_maintenance", True)
    assert submissions_in_log(replica) == before


async def test_the_node_stays_ready_and_shows_the_mode(client, http):
    shown = await client.begin_maintenance("why")

    assert (shown["mode"]["reason"], await client.maintenance()) == ("why", shown)
    assert (await client.cluster())["maintenance"] is True
    async with http.get("/readyz") as ready, http.get("/metrics") as metrics:
        assert ready.status == 200
        assert "\nquorate_maintenance 1.0\n" in await metrics.text()


async def test_a_client_waits_for_the_end_of_the_mode_as_long_as_its_patience_lasts(client, url):
    await client.begin_maintenance("why")
    patient = asyncio.create_task(client.submit("t"))

    async with Client(url, patience_seconds=0.2) as impatient:
        with pytest.raises(NoQuorum, match=r"maintenance mode \(why\)"):
            await impatient.submit("t")
    await client.end_maintenance()

    assert (await client.task((await patient).id))["status"] == "pending"


async def test_of_concurrent_submissions_only_the_refused_type_fails(client, replica):
    await client.refuse_type("bad/type", "a bug")

    good, bad = await asyncio.gather(
        client.submit("good"), client.submit("bad/type"), return_exceptions=True
    )

    assert (await client.task(good.id))["type"] == "good"
    assert (bad.status, bad.code, "a bug" in str(bad)) == (423, "type_refused", True)
    assert "bad/type" not in str(submissions_in_log(replica))
    assert (await client.accept_type("bad/type"))["refused_types"] == []
    await client.submit("bad/type")


async def test_a_held_operation_is_listed_and_can_be_cancelled(client, replica, queue):
    task, operation = await client.submit("t", queue=queue), new_id()
    await asyncio.gather(*map(replica.propose, (PurgeQueue(operation, queue), BeginMaintenance())))

    assert [(each["id"], each["held"]) for each in await client.operations()] == [(operation, True)]
    cancelled = await client.cancel_operation(operation)
    await client.end_maintenance()

    assert (cancelled["finished"], cancelled["cancelled"], cancelled["done"]) == (True, True, 0)
    assert (await client.task(task.id))["status"] == "pending"


async def test_cancelling_tells_a_finished_operation_from_an_unknown_one(client, queue):
    assert "cancelled" not in await client.cancel_operation(await client.purge_queue(queue))
    with pytest.raises(RequestRefused, match="operation_unknown"):
        await client.cancel_operation(new_id())
