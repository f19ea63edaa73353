"""Real processes, with wrong wall clocks, and what these must not affect."""

from __future__ import annotations

import contextlib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.crash import wrong_clock_node
from tests.waiting import wait_until

DAY_SECONDS = 86_400

NEEDS_FAKETIME = pytest.mark.skipif(
    not wrong_clock_node.LIBRARIES, reason="libfaketime is not installed (package faketime)"
)
pytestmark = [pytest.mark.faults, NEEDS_FAKETIME]


@pytest.fixture
def calendars(request, tmp_path):
    """The clock files of three nodes. The clock of node1 is wrong by the test's parameter."""
    for name in ("node1", "node2", "node3"):
        Path(tmp_path, name).write_text(request.param if name == "node1" else "+0s")
    return tmp_path


@pytest.fixture
async def cluster(calendars, tmp_path, free_port):
    """Three nodes and a worker."""
    settings = LocalSettings(
        data=tmp_path / "data",
        workers=1,
        http_port=free_port,
        raft_port=free_port + 5,
        node_program=(wrong_clock_node.__name__, str(calendars)),
    )
    async with LocalCluster(settings) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        yield cluster


async def lead_for_one_write(cluster, name):
    """Make that node the leader for one write, then transfer the leadership to another."""
    async with Client(cluster.urls) as client:
        for leader in (name, "node2"):
            try:
                await client.call("change_leader", {"to": leader})
            except RequestRefused:  # The node has just lost the leadership.
                continue
            await client.submit("echo", 1)


@pytest.mark.parametrize("calendars", ["+2d", "-2d"], indirect=True)
async def test_delays_dates_and_results_outlast_a_leader_with_a_wrong_clock(cluster):
    async with Client(cluster.urls) as client:
        done = await client.submit("echo", "kept", idempotency_key="order-1")
        assert await done.result(timeout=20) == "kept"
        tomorrow = datetime.now(UTC) + timedelta(days=1)
        dated = await client.submit("echo", "tomorrow", run_at=tomorrow)

        await lead_for_one_write(cluster, "node1")
        delayed = await client.submit("echo", "soon", delay=1)

        assert await delayed.result(timeout=10) == "soon"
        assert (await done.task())["result"] == "kept"
        repeated = await client.submit("echo", "kept", idempotency_key="order-1")
        assert repeated.id == done.id
        assert (await dated.task())["status"] == "scheduled"

        async def another_leads():
            return (await client.cluster())["leader"] != "node1"

        await wait_until(another_leads, what="another node to lead")


class Hosts:
    """A cluster whose clocks can be set while it runs, and tasks that a correction must spare."""

    def __init__(self, cluster, client, calendars):
        self.cluster, self.client, self._calendars = cluster, client, calendars

    async def submit_tasks(self):
        self._done = await self.client.submit("echo", "kept", idempotency_key="order-1")
        await self._done.result(timeout=20)
        self._waiting = await self.client.submit("echo", 1, queue="unserved", ttl=3_600)
        self._delayed = await self.client.submit("echo", 2, delay=DAY_SECONDS)
        self.soon = await self.client.submit("echo", "soon", delay=900)

    async def check_tasks(self):
        assert (await self._waiting.task())["status"] == "pending"
        assert (await self._delayed.task())["status"] == "scheduled"
        assert (await self._done.task())["result"] == "kept"
        repeated = await self.client.submit("echo", "kept", idempotency_key="order-1")
        assert repeated.id == self._done.id

    async def set_clocks(self, error_seconds, names=None):
        """Give the clocks this error, and wait until the cluster's date follows."""
        set_clocks(self._calendars, error_seconds, names or self.cluster.places)
        await self._until_dated(error_seconds)

    async def restart(self, error_seconds):
        for name in self.cluster.places:
            await self.cluster.kill(name)
        set_clocks(self._calendars, error_seconds, self.cluster.places)
        for name in self.cluster.places:
            await self.cluster.start_node(name)
        await self._until_dated(error_seconds)

    async def _until_dated(self, error_seconds):
        async def is_dated():
            task = await (await self.client.submit("echo", 0, queue="unserved")).task()
            error = datetime.fromisoformat(task["created_at"]) - datetime.now(UTC)
            return abs(error.total_seconds() - error_seconds) < 60

        await wait_until(is_dated, what="the date to follow the clocks")


def set_clocks(calendars, error_seconds, names):
    for name in names:
        draft = Path(calendars, "draft")
        draft.write_text(f"{error_seconds:+d}")
        draft.replace(Path(calendars, name))


@pytest.fixture
def hosts(tmp_path, free_port):
    @contextlib.asynccontextmanager
    async def start(nodes, *, error_seconds=0):
        set_clocks(tmp_path, error_seconds, ("node1", "node2", "node3"))
        settings = LocalSettings(
            data=tmp_path / "data",
            nodes=nodes,
            workers=1,
            http_port=free_port,
            raft_port=free_port + 5,
            node_program=(wrong_clock_node.__name__, str(tmp_path)),
        )
        async with LocalCluster(settings) as cluster:
            await cluster.start()
            await cluster.wait_ready()
            async with Client(cluster.urls) as client:
                started = Hosts(cluster, client, tmp_path)
                await started.submit_tasks()
                yield started

    return start


async def test_nothing_expires_when_a_majority_is_set_back_and_corrected(hosts):
    async with hosts(3) as three:
        await three.set_clocks(-2 * DAY_SECONDS, ["node1", "node2"])
        await three.set_clocks(0)

        await three.check_tasks()


async def test_nothing_expires_when_a_cluster_that_was_created_behind_is_corrected(hosts):
    async with hosts(1, error_seconds=-2 * DAY_SECONDS) as behind:
        await behind.set_clocks(0)

        await behind.check_tasks()


async def test_an_outage_during_which_the_clocks_are_corrected_counts_with_its_own_length(hosts):
    async with hosts(1) as one:
        await one.set_clocks(-2 * DAY_SECONDS)
        await one.restart(1_800)

        await one.check_tasks()
        assert await one.soon.result(timeout=30) == "soon"
