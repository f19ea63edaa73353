"""A worker's leases while its event loop or its node is frozen, or its node ends."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest

from quorate.client.client import Client
from quorate.node.local.cluster import LocalCluster
from quorate.worker.context import Context
from quorate.worker.session.connection import WorkerConnection
from quorate.worker.tasks import task
from tests.waiting import wait_until
from tests.worker.short_leases import ShortLeaseNode
from tests.worker.working import working

pytestmark = pytest.mark.faults

LEASE_SECONDS = 1.5  # Heartbeats each 0.5 s.
LONG_LEASE_SECONDS = 60.0  # Long enough that no lease expires during a test.
END_SECONDS = 20.0

StartCluster = Callable[..., Awaitable[LocalCluster]]


@pytest.fixture
def cheap_workers():
    """Here a process sends the heartbeats, as it does for users."""


@pytest.fixture
def url() -> Iterator[str]:
    with ShortLeaseNode(LEASE_SECONDS) as node:
        yield node.url


async def test_a_blocked_loop_loses_no_lease(url: str) -> None:
    @task("block")
    async def block(_context: Context, seconds: float) -> str:
        time.sleep(seconds)  # noqa: ASYNC251 - what a careless handler does.
        return "done"

    async with Client(url) as client, working(url, block):
        submitted = await client.submit("block", 2 * LEASE_SECONDS)
        ended = await submitted.ended(timeout=END_SECONDS)

    assert (ended["status"], ended["result"], ended["deliveries"]) == ("completed", "done", 1)


class Held:
    """A handler that runs until the test lets it end."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.may_end = asyncio.Event()
        self.runs = 0

        @task("held")
        async def held(_context: Context, _data: Any) -> str:
            self.runs += 1
            self.begun.set()
            await self.may_end.wait()
            return "done"

        self.handler = held


@pytest.fixture(autouse=True)
def _workers_stay_with_their_first_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.worker.session.connection.MOVE_SECONDS", 600)


def name_that_begins_at(url: str, urls: tuple[str, ...]) -> str:
    """Find a worker name that makes the worker try *url* before the other *urls*."""

    class Deaf:
        on_open = on_closed = on_pushed = on_reply = lambda *_: None

    names = (f"worker{number}" for number in range(1_000))
    return next(
        name for name in names if WorkerConnection(urls, name=name, listener=Deaf()).url == url
    )


@pytest.mark.parametrize(("role", "end"), [("leader", "killed"), ("follower", "stopped")])
async def test_a_worker_takes_its_runs_along_when_its_node_ends(
    start_cluster: StartCluster, role: str, end: str
) -> None:
    cluster = await start_cluster(nodes=3, workers=0, lease_seconds=LONG_LEASE_SECONDS)
    leader = await cluster.wait_ready()
    home = leader if role == "leader" else next(n for n in cluster.places if n != leader)
    held = Held()
    name = name_that_begins_at(cluster.places[home].url, cluster.urls)
    urls = ",".join(cluster.urls)
    async with Client(cluster.urls) as client, working(urls, held.handler, name=name):
        submitted = await client.submit("held")
        await held.begun.wait()
        (before,) = await client.workers()

        if end == "killed":
            await cluster.kill(home)
        else:
            await cluster.children[home].stop(timeout_seconds=20)
        after = await until_moved(client, home)
        held.may_end.set()
        ended = await submitted.ended(timeout=END_SECONDS)

    assert (before["node"], before["id"]) == (home, after["id"])
    assert (ended["status"], ended["deliveries"], held.runs) == ("completed", 1, 1)


async def test_a_worker_takes_its_runs_along_from_a_node_that_stands_still(
    start_cluster: StartCluster,
) -> None:
    cluster = await start_cluster(nodes=3, workers=0, lease_seconds=2 * LEASE_SECONDS)
    leader = await cluster.wait_ready()
    home = next(name for name in cluster.places if name != leader)
    held = Held()
    name = name_that_begins_at(cluster.places[home].url, cluster.urls)
    urls = ",".join(cluster.urls)
    leaders = Client(cluster.places[leader].url)
    async with leaders as client, working(urls, held.handler, name=name, slots=1):
        submitted = await client.submit("held")
        await held.begun.wait()

        cluster.freeze(home)
        await until_moved(client, home)
        held.may_end.set()
        ended = await submitted.ended(timeout=END_SECONDS)
        after = await client.submit("held")
        ended_after = await after.ended(timeout=END_SECONDS)

    assert (ended["status"], ended["deliveries"]) == ("completed", 1)
    assert (ended_after["status"], held.runs) == ("completed", 2)


async def until_moved(client: Client, home: str) -> dict[str, Any]:
    """Wait until the only worker is connected to another node than *home*."""

    async def moved() -> dict[str, Any] | None:
        (worker,) = await client.workers()
        return worker if worker["node"] != home else None

    return await wait_until(moved, what="the worker to move", timeout_seconds=END_SECONDS)


async def test_what_was_leased_while_the_node_died_is_run_at_once(
    start_cluster: StartCluster,
) -> None:
    cluster = await start_cluster(nodes=3, workers=0, lease_seconds=LONG_LEASE_SECONDS)
    leader = await cluster.wait_ready()
    home = next(name for name in cluster.places if name != leader)
    held = Held()
    held.may_end.set()
    name = name_that_begins_at(cluster.places[home].url, cluster.urls)
    urls = ",".join(cluster.urls)
    leaders = Client(cluster.places[leader].url)
    async with leaders as client, working(urls, held.handler, name=name):
        await (await client.submit("held")).ended(timeout=END_SECONDS)
        cluster.freeze(home)
        # The task is leased, but the frozen node cannot send it to the worker.
        submitted = await client.submit("held")
        leased = await submitted.task()
        await cluster.kill(home)

        ended = await submitted.ended(timeout=END_SECONDS)

    assert leased["status"] == "processing", "the node was suspended before it mattered"
    assert (ended["deliveries"], held.runs) == (1, 2)
