"""Requests of several steps, of which a later one fails. An error must say what really happened."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest

from quorate.base.errors import NoQuorum, OutcomeUnknown
from quorate.base.values.new_task import NewTask, TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.connection import Connection
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import Offer, Register, SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.gateway.server.registering import registering
from quorate.protocol.wire.ids import new_id
from tests.cluster.conftest import SlowDisk, cluster  # noqa: F401 - A fixture.
from tests.gateway.calls import call
from tests.gateway.conftest import serve_replica
from tests.waiting import wait_until

END_SECONDS = 10.0
IMPATIENT = {"prefer": "wait=1"}


@asynccontextmanager
async def served(replica) -> AsyncIterator[tuple[str, aiohttp.ClientSession]]:
    runner = await serve_replica(replica)
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    try:
        async with aiohttp.ClientSession(url) as http:
            yield url, http
    finally:
        await runner.cleanup()


async def one_node(make, host=None, **options):
    nodes = await make(1, start=(), **options)
    replica = await nodes.start("node1", host=host)
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    return replica


async def registered(replica, slots=1):
    worker_id = new_id()
    await replica.propose(Register(worker_id, "w", ("default",), (), (), slots, replica.node_id))
    return worker_id


def a_task():
    return NewTask.of(new_id(), "a", b"1", "application/json")


async def leasing(http, worker_id, **body):
    async with http.post(f"/workers/{worker_id}/lease", json=body, headers=IMPATIENT) as answer:
        return answer.status, await answer.json(content_type=None)


async def waiting_poll(http, replica, worker_id, **body):
    poll = asyncio.create_task(leasing(http, worker_id, wait=60, **body))
    await wait_until(lambda: replica.machine.answer(GetWorker(worker_id)).epoch > 0, "the offer")
    return poll


async def lose_quorum(nodes, node):
    """Stop all nodes except *node*, and return their ids."""
    others = [node_id for node_id in nodes.replicas if node_id != node.node_id]
    for node_id in others:
        await nodes.stop(node_id)
    await wait_until(lambda: node.status().leader is None, "the loss of the leader")
    return others


@pytest.mark.slow
async def test_a_poll_that_lost_its_quorum_takes_no_task_afterwards(cluster):  # noqa: F811
    nodes = await cluster(3)
    node = nodes.follower()
    first, second = await registered(node), await registered(node)
    async with served(node) as (_, http):
        poll = await waiting_poll(http, node, first, request_id="r")
        others = await lose_quorum(nodes, node)

        # A repeat ends the wait of the first request.
        repeated, _ = await leasing(http, first, wait=60, request_id="r")
        status, _ = await poll
        await nodes.start(others[0])
        task = a_task()
        await node.propose(Submit((task,)), timeout_seconds=END_SECONDS)
        _, leased = await call(http, "POST", f"/workers/{second}/lease", wait=5)

    assert [each["id"] for each in leased["tasks"]] == [task.id]
    assert (status, repeated) == (504, 503)


@pytest.mark.slow
async def test_a_task_returns_if_its_poll_was_closed_after_the_error(cluster):  # noqa: F811
    disk = SlowDisk()
    node = await one_node(cluster, disk)
    worker_id, task = await registered(node), a_task()
    async with served(node) as (_, http):
        poll = await waiting_poll(http, node, worker_id, request_id="r")
        with disk.stalled():
            submitted = node.propose_nowait(Submit((task,)), timeout_seconds=60)
            repeat = asyncio.create_task(leasing(http, worker_id, request_id="r"))
            status, _ = await poll
            repeat.cancel()
        await submitted

        await wait_until(
            lambda: node.machine.answer(GetTask(task.id)).status == "pending",
            "the return",
            timeout_seconds=END_SECONDS,
        )

    assert status == 504
    assert node.machine.answer(GetTask(task.id)).attempts == 0


async def test_a_poll_that_gets_the_leases_of_a_failed_one_ends_its_offer(cluster):  # noqa: F811
    node = await one_node(cluster)
    worker_id, first, second = await registered(node, slots=2), a_task(), a_task()
    await node.propose(Offer(worker_id, 2, 2, is_standing=False))  # The poll of a dead node.
    await node.propose(Submit((first,)))

    async with served(node) as (_, http):
        _, leased = await leasing(http, worker_id, max=2, lease_tokens=[])
        await node.propose(Submit((second,)))

    assert [each["id"] for each in leased["tasks"]] == [first.id]
    assert node.machine.answer(GetTask(second.id)).status == "pending"


@pytest.mark.long
async def test_an_offer_is_withdrawn_once_there_is_a_quorum_again(cluster):  # noqa: F811
    nodes = await cluster(3)
    node = nodes.follower()
    worker_id = await registered(node)
    offer = {"id": worker_id, "epoch": 1, "slots": 1}
    async with served(node) as (url, _):
        old, new = await Connection.open(url), await Connection.open(url)
        await old.call("offer", offer, timeout_seconds=END_SECONDS)
        others = await lose_quorum(nodes, node)

        answer = await new.call(
            "offer", offer | {"epoch": 2}, extras=IMPATIENT, timeout_seconds=END_SECONDS
        )
        with pytest.raises(NoQuorum):  # The first attempt to withdraw fails too.
            await node.read(GetWorker(worker_id), timeout_seconds=5.5)
        await nodes.start(others[0])
        await wait_until(
            lambda: node.machine.answer(GetWorker(worker_id)).epoch % 2,
            "the withdrawal",
            timeout_seconds=END_SECONDS,
        )
        await old.close()
        await new.close()

    assert answer.status == 504  # The old connection no longer gets tasks.


@pytest.mark.long
async def test_a_refused_registration_changes_no_options(cluster):  # noqa: F811
    node = await one_node(cluster, lease_seconds=0.2)
    worker_id = await registered(node)
    # No session ends during the first 15 seconds of a cluster.
    await wait_until(lambda: node.machine.answer(GetWorker(worker_id)).status == "lost", "the loss")

    async with served(node) as (_, http):
        options = {"a": {"queue": "elsewhere"}}
        status, _ = await call(http, "POST", "/workers", id=worker_id, types=["a"], options=options)
        _, task = await call(http, "POST", "/tasks", type="a", data=1)

    assert (status, task["queue"]) == (410, "default")


async def test_a_registration_that_fails_after_its_options_has_an_unknown_outcome(cluster):  # noqa: F811
    node = await one_node(cluster)
    options = SetTypeOptions(("a",), (TypeOptions("a", queue="elsewhere"),))

    with pytest.raises(OutcomeUnknown, match="options of the task types were stored"):
        async with registering(node, options, new_id()):
            raise NoQuorum("no leader")


@pytest.mark.parametrize(
    ("what", "body"),
    [
        (("set_limit", "delete_limit"), {"concurrency": 1}),
        (("put_schedule", "delete_schedule"), {"every": 60, "task": {"type": "a", "data": 1}}),
    ],
)
async def test_a_record_that_is_deleted_at_once_was_still_created(cluster, what, body):  # noqa: F811
    disk = SlowDisk()
    node = await one_node(cluster, disk)
    async with served(node) as (url, _):
        connection = await Connection.open(url)

        # Both changes wait behind another write, so they are synced and applied together.
        with disk.stalled():
            calls = []
            for name, members in (("pause_queue", {}), (what[0], body), (what[1], {})):
                calls.append(connection.ask(name, {"name": "a", **members}))
                for _ in range(2):  # An invalid call is answered after the one before is proposed.
                    await connection.ask(what[0], {"name": "a", "unknown": 1})
        _, put, deleted = await asyncio.gather(*calls)
        await connection.close()

    assert (put.status, put.value["name"], deleted.status) == (201, "a", 200)
