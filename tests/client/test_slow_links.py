"""Large messages over slow links, on which the answer to a ping can come too late."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from quorate.chaos.lab.tcp_proxy import Direction, Relay
from quorate.client import connection, failover
from quorate.client.blocking import BlockingClient
from quorate.client.client import Client
from quorate.client.connection import Connection, ReplyLost
from quorate.gateway import websocket
from quorate.gateway.proxy import tunnel
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server import bodies
from quorate.gateway.server.listener import serve
from quorate.protocol.wire.ids import new_id
from tests.waiting import wait_until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.long]

BYTES_PER_SECOND = 2_000_000
TASKS = 4
DATA = "x" * 1_000_000


@pytest_asyncio.fixture(loop_scope="module")
async def relay(url: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Relay]:
    """A slow link to the node. A message takes much longer than the timeouts of both sides."""
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 0.6)
    monkeypatch.setattr(websocket, "ALIVE_SECONDS", 0.6)
    monkeypatch.setattr(websocket, "STALL_SECONDS", 1.0)
    monkeypatch.setattr(failover, "REPLY_SECONDS", 1.0)
    monkeypatch.setattr(bodies, "PONG_SECONDS", 0.1)
    monkeypatch.setattr(tunnel, "PONG_SECONDS", 0.1)
    monkeypatch.setattr(connection, "PONG_SECONDS", 0.1)
    relay = await Relay.start(url.removeprefix("http://"))
    yield relay
    await relay.stop()


async def test_a_large_batch_arrives_over_a_slow_uplink(relay: Relay, queue: str) -> None:
    relay.throttle(BYTES_PER_SECOND, Direction.TO_TARGET)
    tasks = [{"type": "noop", "data": DATA, "queue": queue, "id": new_id()} for _ in range(TASKS)]

    async with Client(f"http://{relay.address}", patience_seconds=0) as client:
        answer = await client.call("submit_batch", {"tasks": tasks})

    assert answer["count"] == TASKS


async def test_a_connection_outlives_a_large_page_on_a_slow_downlink(
    relay: Relay, url: str, queue: str
) -> None:
    async with Client(url) as client:
        for _ in range(TASKS):
            await client.call("submit", {"type": "noop", "data": DATA, "queue": queue})
    relay.throttle(BYTES_PER_SECOND, Direction.FROM_TARGET)
    opened = await Connection.open(f"http://{relay.address}")

    page = await opened.call("tasks", {"queue": queue, "limit": TASKS}, timeout_seconds=30)
    alive = await opened.call("livez", timeout_seconds=30)

    await opened.close()
    assert page.value["count"] == TASKS
    assert alive.status == 200


@pytest_asyncio.fixture(loop_scope="module")
async def large_tasks(url: str, queue: str) -> str:
    """A queue whose tasks take two seconds to arrive over the slow link."""
    async with Client(url) as client:
        for _ in range(TASKS):
            await client.call("submit", {"type": "noop", "data": DATA, "queue": queue})
    return queue


async def test_a_list_may_take_longer_than_a_node_may_be_silent(
    relay: Relay, large_tasks: str
) -> None:
    relay.throttle(BYTES_PER_SECOND, Direction.FROM_TARGET)

    async with Client(f"http://{relay.address}", patience_seconds=1) as client:
        tasks = [task async for task in client.tasks(queue=large_tasks)]

    assert len(tasks) == TASKS


async def test_concurrent_answers_wait_for_each_other_on_a_slow_link(
    relay: Relay, url: str, queue: str
) -> None:
    async with Client(url) as near:
        handles = [await near.submit("noop", DATA, queue=queue) for _ in range(TASKS)]
    relay.throttle(BYTES_PER_SECOND, Direction.FROM_TARGET)

    async with Client(f"http://{relay.address}", patience_seconds=1) as client:
        tasks = await asyncio.gather(*(client.task(handle.id) for handle in handles))

    assert [task["data"] for task in tasks] == [DATA] * TASKS


async def test_a_blocking_client_is_as_patient(relay: Relay, large_tasks: str) -> None:
    relay.throttle(BYTES_PER_SECOND, Direction.FROM_TARGET)

    def count() -> int:
        with BlockingClient(f"http://{relay.address}", patience_seconds=1) as client:
            return sum(1 for _ in client.tasks(queue=large_tasks))

    assert await asyncio.to_thread(count) == TASKS


async def test_a_proxy_lets_its_clients_know_that_a_large_answer_is_arriving(
    relay: Relay, large_tasks: str
) -> None:
    relay.throttle(BYTES_PER_SECOND, Direction.FROM_TARGET)
    runner = await serve(create_proxy({"node1": f"http://{relay.address}"}), "127.0.0.1", 0)
    address = f"http://127.0.0.1:{runner.addresses[0][1]}"

    async with Client(address, patience_seconds=1) as client:
        tasks = [task async for task in client.tasks(queue=large_tasks)]
    await runner.cleanup()

    assert len(tasks) == TASKS


async def test_a_node_that_falls_silent_in_the_middle_of_an_answer_is_noticed(
    relay: Relay, large_tasks: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Otherwise the client's own pings would notice the failure too.
    monkeypatch.setattr(connection, "ALIVE_SECONDS", 60.0)
    opened = await Connection.open(f"http://{relay.address}")
    relay.throttle(BYTES_PER_SECOND, Direction.FROM_TARGET)
    before = relay.bytes_given(Direction.FROM_TARGET)

    body = {"queue": large_tasks, "limit": TASKS}
    answering = asyncio.create_task(opened.call("tasks", body, timeout_seconds=1))

    async def is_under_way() -> bool:
        return relay.bytes_given(Direction.FROM_TARGET) > before + len(DATA)

    await wait_until(is_under_way, what="a part of the answer")
    relay.drop(Direction.FROM_TARGET)
    silent_since = time.monotonic()
    with pytest.raises(ReplyLost, match="no response to 'tasks' within 1 seconds"):
        await answering
    silence = time.monotonic() - silent_since

    await opened.close()
    assert silence < 3
