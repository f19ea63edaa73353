"""Clients and workers with all addresses use the leader, and leave silent nodes.

Each address is a proxy's.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from quorate import Client
from quorate.chaos.lab.tcp_proxy import Relay
from quorate.client import connection, handles, leader_route, silence
from quorate.client.leader_route import WRITES_MIN
from quorate.client.leader_search import LeaderSearch
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.admission import ConnectionLimit
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.worker.session import connection as worker_connection
from tests.ports import next_port
from tests.stalls import stalls_hidden
from tests.waiting import wait_until
from tests.worker.session.test_connection import linked

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]


class Node:
    def __init__(self, service, relay, limit):
        self.service, self.replica, self.relay, self.limit = service, service.replica, relay, limit
        self.id, self.url = service.node_id, f"http://{relay.address}"

    async def lead(self):
        await self.replica.committed_index(timeout_seconds=30)
        await self.replica.change_leader(self.id)
        await self.replica.committed_index(timeout_seconds=30)  # It may still be a candidate.


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory):
    members = {f"node{n}": f"127.0.0.1:{next_port()}" for n in (1, 2, 3)}
    data, nodes = tmp_path_factory.mktemp("nodes"), []
    async with AsyncExitStack() as stack:
        stack.enter_context(stalls_hidden())
        for id_ in members:
            settings = ReplicaSettings(node_id=id_, members=members, data=data / id_, http="")
            replica = await Replica.start(settings)
            stack.push_async_callback(replica.stop)
            app, limit = create_app(defaults=SubmitDefaults()), ConnectionLimit()
            runner = await serve(app, "127.0.0.1", 0, limit=limit)
            stack.push_async_callback(runner.cleanup)
            service = open_app(app, replica)
            relay = await Relay.start(f"127.0.0.1:{runner.addresses[0][1]}")
            stack.push_async_callback(relay.stop)
            nodes.append(Node(service, relay, limit))
        yield nodes


@pytest_asyncio.fixture(loop_scope="module")
async def nodes(cluster):
    """The home of clients and workers, the leader, and the other follower."""
    for node in cluster:
        await node.relay.heal()
    await cluster[1].lead()
    await cluster[0].replica.committed_index(timeout_seconds=30)
    return cluster


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes):
    async with Client([node.url for node in nodes]) as client:
        yield client


async def receiver(client, handle=None):
    handle = handle or await client.submit("t", None)
    await client.task(handle.id)
    return (await client.call("task_path", {"id": handle.id}))["received_by"]


async def until_received_by(client, node):
    async def is_used():
        return await receiver(client) == node.id

    await wait_until(is_used, what=f"a submission to {node.id}")


async def test_submissions_follow_the_leader_and_reads_stay(client, nodes):
    home, leader, other = nodes
    for node in (leader, other, home, leader):
        await node.lead()
        await until_received_by(client, node)

    assert (await client.cluster())["node_id"] == home.id


async def test_submissions_keep_their_order_during_the_move(client, nodes, queue):
    home, leader, _ = nodes
    home.service.knows_rules = leader.service.knows_rules = False  # As after a start.
    await client.health()
    home.relay.delay(0.05)
    sent = []
    while not leader.relay.connections or sum(each.done() for each in sent) < 200:
        sent.append(asyncio.create_task(client.submit("t", len(sent), queue=queue)))
        await leader.replica.committed_index(timeout_seconds=30)
    await asyncio.gather(*sent)

    stored = [task["data"] async for task in client.tasks(queue=queue)]

    assert stored == sorted(range(len(sent)), reverse=True)


@pytest.mark.parametrize("fault", ["refuse", "drop"])
async def test_a_leader_that_cannot_be_reached_is_not_needed(client, nodes, fault):
    home, leader, _ = nodes
    getattr(leader.relay, fault)()

    assert {await receiver(client) for _ in range(2 * WRITES_MIN)} == {home.id}


async def test_a_lost_connection_to_the_leader_loses_no_submission(client, nodes):
    home, leader, _ = nodes
    await until_received_by(client, leader)
    leader.relay.refuse()
    leader.relay.reset()

    assert await receiver(client) == home.id


async def test_a_call_to_a_silent_leader_ends_with_the_election(client, nodes, monkeypatch):
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 600)
    _, leader, other = nodes
    await until_received_by(client, leader)
    leader.relay.drop()
    body = {"type": "t", "data": None, "idempotency_key": "silent"}
    calling = client.call("submit", body, answer_seconds=600, patience_seconds=900)

    async with asyncio.timeout(30):
        answer, _ = await asyncio.gather(calling, other.lead())
    await leader.relay.heal()

    assert answer["success"]


async def test_a_crowded_leader_is_not_used(nodes, monkeypatch):
    home, leader, _ = nodes
    monkeypatch.setattr(leader.limit, "connections_max", 1)
    search = LeaderSearch(
        [home.url, leader.url], lambda url: connection.Connection.open(url, watches_leader=True)
    )
    await search.connect(home.url, opened := [])

    found = await search.run(*opened)
    due_at = search.due_at(*opened)
    await opened[0].close()

    assert found is None
    assert due_at > 0


async def test_a_worker_follows_the_leader_even_if_the_old_one_is_silent(nodes, monkeypatch):
    monkeypatch.setattr(worker_connection, "MOVE_SECONDS", 0)
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 600)
    home, leader, other = nodes
    async with linked(home.url, leader.url, other.url) as (_link, ear):
        await ear.until("open", leader.url)
        leader.relay.drop()

        await other.lead()

        await ear.until("open", home.url)
        await ear.until("open", other.url)
        await leader.relay.heal()


async def test_a_client_leaves_its_home_if_that_leads_and_falls_silent(client, nodes, monkeypatch):
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 600)
    home, _, other = nodes
    monkeypatch.setattr(silence, "QUIET_SECONDS", 600)  # A leader that is cut off answers pings.
    await home.lead()
    monkeypatch.setattr(leader_route, "SEARCH_SECONDS", 30)
    for _ in range(WRITES_MIN):
        await client.submit("t", None)
    home.relay.drop()
    calling = client.call("cluster", answer_seconds=600, patience_seconds=900)

    async with asyncio.timeout(30):
        answer, _ = await asyncio.gather(calling, other.lead())
    await home.relay.heal()

    assert answer["node_id"] != home.id


async def test_a_worker_leaves_its_home_if_that_leads_and_falls_silent(nodes, monkeypatch):
    monkeypatch.setattr(worker_connection, "MOVE_SECONDS", 0)
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 600)
    home, second, third = nodes
    await home.lead()
    async with linked(home.url, second.url, third.url) as (link, ear):
        await ear.until("open", home.url)
        answered = asyncio.Event()
        link.call("livez", {}, {}, lambda *_: answered.set())
        await answered.wait()  # The node has reported the leader before this answer.
        home.relay.drop()

        await second.lead()

        await ear.until("open", second.url)
        await home.relay.heal()


@pytest.fixture
def no_timeouts(monkeypatch):
    """Only the search for frozen nodes can end a wait."""
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 600)
    monkeypatch.setattr(connection, "OPEN_SECONDS", 600)
    return {"answer_seconds": 600, "patience_seconds": 900}


@pytest.mark.parametrize("is_connected", [True, False])
async def test_a_submission_leaves_a_silent_follower(client, nodes, no_timeouts, is_connected):
    if is_connected:
        await client.cluster()
    nodes[0].relay.drop()
    body = {"type": "t", "data": None, "idempotency_key": f"follower-{is_connected}"}

    async with asyncio.timeout(30):
        answer = await client.call("submit", body, **no_timeouts)
        next_node = (await client.cluster())["node_id"]
    await nodes[0].relay.heal()

    assert answer["success"]
    assert next_node != nodes[0].id


@pytest.mark.usefixtures("no_timeouts")
async def test_a_wait_for_a_result_leaves_a_silent_follower(client, nodes, monkeypatch):
    monkeypatch.setattr(handles, "STALE_READ_SECONDS", 30)
    handle = await client.submit("t", None)
    ending = asyncio.create_task(handle.ended())
    await client.task(handle.id)
    nodes[0].relay.drop()

    async with asyncio.timeout(30), Client(nodes[1].url) as other:
        await other.cancel(handle.id)
        task = await ending
    await nodes[0].relay.heal()

    assert task["status"] == "cancelled"


async def test_a_call_that_cannot_be_repeated_waits_for_its_silent_node(client, nodes, no_timeouts):
    await client.cluster()
    nodes[0].relay.drop()
    unnamed = asyncio.create_task(client.call("submit", {"type": "t", "data": 1}, **no_timeouts))

    async with asyncio.timeout(30):
        moved = await client.call("cluster", **no_timeouts)
        await nodes[0].relay.heal()
        answer = await unnamed

    assert moved["node_id"] != nodes[0].id
    assert answer["success"]


async def test_a_long_poll_stays_with_a_node_that_answers_pings(client, nodes):
    handle = await client.submit("t", None)

    with pytest.raises(TimeoutError):
        await handle.ended(timeout=3 * silence.QUIET_SECONDS)

    assert (await client.cluster())["node_id"] == nodes[0].id
