"""A slow link makes a write slow. It does not depose the leader, and no lease expires."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import sys
import time
from itertools import permutations
from subprocess import check_output

import pytest

from quorate import Client, Submission, Worker, WorkerSettings, task
from quorate.chaos.lab.observer import Observer
from quorate.chaos.lab.tcp_proxy import Relay
from quorate.chaos.targets.local import LocalTarget
from quorate.chaos.targets.target import alone
from quorate.cli.doctor.checks import examine
from quorate.cli.doctor.survey import survey
from quorate.node.local.cluster import LocalSettings
from tests.served_nodes import ServedNodes
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

FOUR_MBIT = 500_000


def text(size):
    return os.urandom(size // 2).hex()


async def narrow(target):
    await target.throttle(permutations(target.nodes, 2), FOUR_MBIT)


async def distant(target):
    await target.slow(permutations(target.nodes, 2), 0.04)
    await target.lose(permutations(target.nodes, 2), 0.01)


async def one_of_900_kb(client):
    return [await client.submit("unserved", text(900_000))]


async def one_of_4_mb(client):
    return [await client.submit("unserved", text(4_000_000))]


async def batch_of_8_mb(client):
    return await client.submit_many([Submission("unserved", text(8_000)) for _ in range(1_000)])


@pytest.fixture
async def target(tmp_path, free_port):
    settings = LocalSettings(data=tmp_path, workers=0, http_port=free_port, raft_port=free_port)
    target = LocalTarget(settings)
    try:
        await target.start()
        yield target
    finally:
        await target.stop()


@pytest.fixture
async def observer(target):
    async with Observer(target.urls, time.monotonic) as observer:
        yield observer


@pytest.mark.parametrize(
    ("impair", "submit", "through"),
    [
        pytest.param(narrow, one_of_900_kb, "follower", marks=pytest.mark.long),
        (narrow, one_of_4_mb, "follower"),
        (narrow, batch_of_8_mb, "leader"),
        (narrow, batch_of_8_mb, "follower"),
        (distant, one_of_900_kb, "leader"),
        (distant, one_of_4_mb, "leader"),
        (distant, batch_of_8_mb, "follower"),
    ],
)
async def test_a_large_write_costs_no_election_and_no_lease(
    target, observer, impair, submit, through
):
    leader = await observer.leader()
    url = target.urls[leader if through == "leader" else min(set(target.nodes) - {leader})]
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    @task("long")
    async def long(context):
        has_begun.set()
        await may_end.wait()
        return context.deliveries

    async def write():
        async with Client(url) as writer:
            return (await submit(writer))[-1].id

    worker = Worker([long], WorkerSettings(urls=url))
    async with Client(url) as client, asyncio.TaskGroup() as group:
        group.create_task(worker.run())
        running = await client.submit(long)
        await has_begun.wait()
        term = (await client.cluster())["term"]
        await impair(target)

        # This loop relays all links, which would fall silent while it packs megabytes.
        last = await asyncio.to_thread(asyncio.run, write())

        may_end.set()
        assert (await running.result(timeout=60), (await client.cluster())["term"]) == (1, term)
        assert await client.handle(last).status() == "pending"
        worker.stop()


@pytest.mark.parametrize("fault", ["frozen", "cut off"])
async def test_a_leader_that_stops_in_a_large_message_is_not_kept_alive_by_buffers(
    target, observer, fault
):
    old = await observer.leader()
    await narrow(target)
    async with Client(target.urls[old]) as client:
        writing = asyncio.create_task(batch_of_8_mb(client))
        while await target.held_back() < 1_000_000:
            await client.cluster()

        await (target.freeze(old) if fault == "frozen" else target.cut(alone(old, target.nodes)))
        before = await target.held_back()
        await observer.leader(among=set(target.nodes) - {old})

        writing.cancel()
        # Whole buffers of the old leader's bytes would take many seconds to arrive.
        assert await target.held_back() - before < FOUR_MBIT


async def test_the_tools_show_how_far_a_new_disk_has_come(tmp_path):
    async with ServedNodes(tmp_path, 3, tail_entries=0) as nodes:
        await nodes.start_all()
        await nodes.stop("node3")
        shutil.rmtree(tmp_path / "node3")
        async with Client(nodes.urls["node1"]) as client:
            await batch_of_8_mb(client)
        await nodes.stop_all()
        relay = await Relay.start(own := nodes.members["node3"])
        relay.throttle(100_000)
        nodes.members = nodes.members | {"node3": relay.address}
        for id_ in ("node1", "node2"):
            await nodes.start(id_)
        await nodes.settled()
        for each in nodes.replicas.values():
            async with each.copy():
                pass
        new = await nodes.start("node3", raft_bind=own)
        try:
            await wait_until(lambda: new.received_bytes)
            found = examine(await survey([*nodes.urls.values()], timeout_seconds=9, with_log=False))
            command = ("-m", "quorate", "cluster", "--url", nodes.urls["node1"])
            shown = await asyncio.to_thread(check_output, [sys.executable, *command], text=True)
        finally:
            await relay.stop()

    assert [each.level for each in found[:2]] == ["warning", "ok"], found
    assert re.fullmatch(r"it has received \d\.\d of about \d\.\d MB", found[0].detail)
    assert "node3 is catching up, and has received" in shown
