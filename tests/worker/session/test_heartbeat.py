"""Heartbeats from a separate process, which skips nodes that do not respond."""

from __future__ import annotations

import asyncio
import json
import mmap
import os
import signal
import socket
import sys
import time
from collections.abc import AsyncIterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from quorate import BlockingClient
from quorate.base.errors import Overloaded
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.cluster.replication.admission import Backlog
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.registry import Traffic
from quorate.protocol.wire.ids import new_id
from quorate.testing.cluster import MemoryCluster
from quorate.worker.session.heartbeat import Beat, HeartbeatSender
from quorate.worker.session.heartbeat_process import HeartbeatLoop
from tests.cluster.state_machine.forms import sources_only
from tests.waiting import wait_until
from tests.worker.working import heartbeat_processes

NOBODY = "http://127.0.0.1:1"
INTERVAL_SECONDS = 0.05
END_SECONDS = 15.0


class Ear:
    """Records the responses to heartbeats."""

    def __init__(self, blocked_slots: int = 0) -> None:
        self.heard: asyncio.Queue[tuple[Any, ...]] = asyncio.Queue()
        self.blocked_slots = blocked_slots

    def count_blocked_slots(self) -> int:
        return self.blocked_slots

    def find_places(self):
        return {}

    def arriving_after(self) -> None:
        return None

    def on_orders(self, worker_id: str, orders: Mapping[str, Any]) -> None:
        self.heard.put_nowait(("orders", worker_id, tuple(orders["lost"])))

    def on_session_over(self, worker_id: str) -> None:
        self.heard.put_nowait(("over", worker_id))

    def on_silence(self, url: str) -> None:
        self.heard.put_nowait(("silence", url))

    async def until(self, *expected: Any) -> None:
        """Wait for this response."""
        async with asyncio.timeout(END_SECONDS):
            while await self.heard.get() != expected:
                pass


@pytest.fixture
def cheap_workers():
    """Here a process sends the heartbeats, as it does for users."""


@pytest.fixture
async def client(quorate_cluster: MemoryCluster) -> AsyncIterator[Client]:
    async with Client(quorate_cluster.url) as made:
        yield made


async def join(client: Client) -> str:
    worker_id: str = (await client.register(name="w"))["worker_id"]
    return worker_id


async def test_a_heartbeat_names_what_is_held_and_brings_orders(
    quorate_cluster: MemoryCluster, client: Client
) -> None:
    ear = Ear()
    worker_id = await join(client)
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.leases.add(41)  # This lease does not exist, so the cluster reports it as lost.
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))

        await ear.until("orders", worker_id, (41,))


async def test_a_node_that_takes_no_heartbeat_is_told_of_and_passed_over(
    quorate_cluster: MemoryCluster, client: Client
) -> None:
    ear = Ear()
    worker_id = await join(client)
    async with HeartbeatSender((NOBODY, quorate_cluster.url), ear) as sender:
        sender.leases.add(41)  # This lease does not exist, so the cluster reports it as lost.
        sender.keep(Beat(worker_id, 1.0, slots=1))

        assert await ear.heard.get() == ("silence", NOBODY)
        assert await ear.heard.get() == ("orders", worker_id, (41,))


@pytest.mark.slow
async def test_heartbeats_go_where_the_worker_is_connected(
    quorate_cluster: MemoryCluster, client: Client
) -> None:
    ear = Ear()
    worker_id = await join(client)
    async with HeartbeatSender((NOBODY, quorate_cluster.url), ear) as sender:
        sender.leases.add(41)  # This lease does not exist, so the cluster reports it as lost.
        sender.prefer(quorate_cluster.url)
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))

        assert await ear.heard.get() == ("orders", worker_id, (41,))


async def test_the_end_of_a_session_is_told_once_and_the_next_one_kept(
    quorate_cluster: MemoryCluster, client: Client
) -> None:
    ear = Ear()
    first, second = await join(client), await join(client)
    await client.leave(first)
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.leases.add(41)  # This lease does not exist, so the cluster reports it as lost.
        sender.keep(Beat(first, INTERVAL_SECONDS, slots=1))
        assert await ear.heard.get() == ("over", first)

        sender.keep(Beat(second, INTERVAL_SECONDS, slots=1))
        assert await ear.heard.get() == ("orders", second, (41,))


@sources_only
async def test_a_node_that_has_too_much_to_do_is_asked_again_and_not_left(
    quorate_cluster: MemoryCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused: list[Traffic] = []
    check = Backlog.check

    def refuse_two(backlog: Backlog, traffic: Traffic) -> None:
        if len(refused) < 2:
            refused.append(traffic)
            raise Overloaded("too much is in progress")
        check(backlog, traffic)

    ear = Ear()
    worker_id = await join(client)
    monkeypatch.setattr(Backlog, "check", refuse_two)
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.leases.add(41)  # This lease does not exist, so the cluster reports it as lost.
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))

        assert await ear.heard.get() == ("orders", worker_id, (41,))
    assert len(refused) == 2


def test_a_heartbeat_is_waited_for_until_its_node_gives_up_and_another_can_be_asked() -> None:
    lease_seconds = ReplicaSettings(node_id="a", members={}, data=Path(), http="").lease_seconds
    beat = Beat("w", lease_seconds / 3, slots=1)

    assert beat.answer_seconds > PROPOSE_TIMEOUT_SECONDS
    assert beat.interval_seconds + beat.answer_seconds < lease_seconds


def test_a_worker_that_was_stuck_may_answer_after_the_end_of_its_session(quorate_cluster):
    ours, theirs = socket.socketpair()
    session = {"worker_id": new_id(), "urls": [quorate_cluster.url], "cluster_id": "", "slots": 1}
    session |= {"interval_seconds": INTERVAL_SECONDS, "answer_seconds": END_SECONDS}
    session |= {"overrun_seconds": 0, "credentials": asdict(Credentials())}
    beats = HeartbeatLoop(theirs, mmap.mmap(-1, 8), worker_pid=None)
    with theirs, ThreadPoolExecutor() as threads, ours, ours.makefile("rw") as link:
        running = threads.submit(beats.run)
        print(json.dumps(session), file=link, flush=True)
        assert [json.loads(link.readline())[0] for _ in range(2)] == ["ask", "over"]

        print(json.dumps({"blocked_slots": 0}), file=link, flush=True)

    assert running.exception() is None


@pytest.mark.slow
async def test_heartbeats_go_on_while_the_loop_stands_still(
    quorate_cluster: MemoryCluster, client: Client
) -> None:
    ear = Ear()
    worker_id = await join(client)
    before = (await client.call("worker", {"id": worker_id}))["last_heartbeat"]
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.leases.add(41)  # This lease does not exist, so the cluster reports it as lost.
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))

        def moved() -> bool:
            with BlockingClient(quorate_cluster.url) as blocking:
                worker = blocking.call("worker", {"id": worker_id})
                return bool(worker["last_heartbeat"] > before)

        deadline = time.monotonic() + END_SECONDS
        # This blocks the event loop, so only the separate process can send heartbeats.
        while not moved():
            assert time.monotonic() < deadline


async def test_a_pulse_that_was_never_needed_ends() -> None:
    ear = Ear()

    async with asyncio.timeout(END_SECONDS), HeartbeatSender((NOBODY,), ear):
        pass

    assert ear.heard.empty()


linux_only = pytest.mark.skipif(sys.platform != "linux", reason="looks for processes in /proc")


@pytest.mark.slow
@linux_only
async def test_a_heartbeat_process_that_was_killed_is_replaced(
    quorate_cluster: MemoryCluster, client: Client
) -> None:
    ear = Ear()
    worker_id = await join(client)
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))
        await ear.until("orders", worker_id, ())
        (first,) = heartbeat_processes(os.getpid())

        os.kill(first, signal.SIGKILL)
        await wait_until(
            lambda: as_async(set(heartbeat_processes(os.getpid())) - {first}),
            what="another process",
        )
        sender.leases.add(41)

        await ear.until("orders", worker_id, (41,))
    assert heartbeat_processes(os.getpid()) == []


async def as_async(value: Any) -> Any:
    return value


async def test_without_a_process_a_thread_sends_the_heartbeats(
    quorate_cluster: MemoryCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "executable", "/there/is/no/python")
    ear = Ear()
    worker_id = await join(client)
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.leases.add(41)
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))

        await ear.until("orders", worker_id, (41,))


async def test_a_program_that_is_not_python_is_given_up(
    quorate_cluster: MemoryCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "executable", "/bin/false")
    ear = Ear()
    worker_id = await join(client)
    async with HeartbeatSender((quorate_cluster.url,), ear) as sender:
        sender.keep(Beat(worker_id, INTERVAL_SECONDS, slots=1))

        await ear.until("orders", worker_id, ())


async def test_heartbeats_pass_a_proxy_that_wants_a_password() -> None:
    async def answer(request: web.Request) -> web.Response:
        if request.headers.get("Authorization") != "Basic bWU6cEBzczp3b3Jk":
            raise web.HTTPUnauthorized
        return web.json_response({"cancel": [], "lost": [7], "drain": False})

    app = web.Application()
    app.router.add_post("/quorate/workers/w/heartbeat", answer)
    ear = Ear()
    async with TestServer(app) as server:
        url = f"http://me:p%40ss%3Aword@127.0.0.1:{server.port}/quorate"
        async with HeartbeatSender((url,), ear) as sender:
            sender.keep(Beat("w", INTERVAL_SECONDS, slots=1))

            assert await ear.heard.get() == ("orders", "w", (7,))
