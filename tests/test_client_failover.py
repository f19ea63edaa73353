"""One client with many callers: every call ends correctly while nodes die, freeze or stop."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import aclosing

import pytest

from quorate import BlockingClient, Client, Handle
from quorate.node.local.cluster import LocalCluster
from tests.conftest import StartCluster

CALLERS = 64
TASKS = 1_000


class Callers:
    """Many callers that submit through one client, and their results."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.handles: list[Handle[int]] = []
        self.half_way = asyncio.Event()
        self._numbers = iter(range(TASKS))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(CALLERS):
                group.create_task(self._submit())

    async def _submit(self) -> None:
        for number in self._numbers:
            self.handles.append(await self.client.submit("echo", number))
            if len(self.handles) >= TASKS // 2:
                self.half_way.set()


async def asked_first(client: Client, cluster: LocalCluster) -> str:
    """The node to which the client is connected: the first of its URLs."""
    node_id = (await client.cluster())["node_id"]
    assert cluster.urls[0] == cluster.places[node_id].url
    return str(node_id)


async def until_leased(client: Client, task_id: str) -> None:
    events = client.events(task=task_id, kind="leased", from_oldest=True)
    async with asyncio.timeout(30), aclosing(events):
        await anext(events)


@pytest.mark.faults
@pytest.mark.parametrize("fault", ["killed", "stopped", "frozen"])
async def test_a_node_that_goes_takes_no_call_along(
    start_cluster: StartCluster, fault: str
) -> None:
    cluster = await start_cluster(nodes=3, workers=0)
    async with Client(cluster.urls) as client:
        node = await asked_first(client, cluster)
        callers = Callers(client)
        running = asyncio.create_task(callers.run())
        await callers.half_way.wait()
        if fault == "killed":
            await cluster.kill(node)
        elif fault == "stopped":
            await cluster.children[node].stop(timeout_seconds=20)
        else:
            cluster.freeze(node)
        await running
        if fault == "frozen":
            cluster.thaw(node)

        submitted = Counter(handle.id for handle in callers.handles)
        listed = Counter([task["id"] async for task in client.tasks()])

    assert len(submitted) == TASKS
    assert listed == submitted


@pytest.mark.faults
@pytest.mark.parametrize(
    ("fault", "is_first"),
    [
        pytest.param("killed", True, marks=pytest.mark.slow),
        ("stopped", True),
        ("frozen", True),
        ("killed", False),
        ("frozen", False),
    ],
)
async def test_a_blocking_caller_stores_each_task_once_while_the_leader_goes(
    start_cluster: StartCluster, fault: str, is_first: bool
) -> None:
    cluster = await start_cluster(nodes=3, workers=0)
    async with Client(cluster.urls) as other:
        leader = (await other.cluster())["leader"]
    urls = sorted(cluster.urls, key=lambda url: (url == cluster.places[leader].url) != is_first)
    loop, under_way, has_gone = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
    ids: list[str] = []

    def submit(client: BlockingClient) -> None:
        left = 50
        while left:
            ids.append(client.submit("echo", len(ids)).id)
            left -= has_gone.is_set()
            if len(ids) == 50:
                loop.call_soon_threadsafe(under_way.set)

    with BlockingClient(urls) as client:
        running = asyncio.create_task(asyncio.to_thread(submit, client))
        await under_way.wait()
        if fault == "killed":
            await cluster.kill(leader)
        elif fault == "stopped":
            await cluster.children[leader].stop(timeout_seconds=20)
        else:
            cluster.freeze(leader)
        has_gone.set()
        await running
        listed = await asyncio.to_thread(lambda: [task["id"] for task in client.tasks()])
        if fault == "frozen":
            cluster.thaw(leader)

    assert sorted(listed) == ids


@pytest.mark.faults
async def test_a_result_is_waited_for_past_the_node_that_was_asked(
    start_cluster: StartCluster,
) -> None:
    cluster = await start_cluster(nodes=3, workers=1)
    async with Client(cluster.urls) as client:
        node = await asked_first(client, cluster)
        handle = await client.submit("sleep", 3)
        waiting = asyncio.create_task(handle.result(timeout=60))
        await until_leased(client, handle.id)
        await cluster.kill(node)

        assert (await waiting)["slept_seconds"] == 3
