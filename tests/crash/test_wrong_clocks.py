"""Real processes, one of them with a wrong wall clock, and what that must not affect."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from quorate.gateway.client.client import Client
from quorate.gateway.client.errors import RequestRefused
from quorate.node.local.cluster import LocalCluster, LocalSettings, wait_until
from tests.crash import wrong_clock_node

pytestmark = pytest.mark.skipif(
    not wrong_clock_node.LIBRARIES, reason="libfaketime is not installed (package faketime)"
)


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


@pytest.mark.slow
@pytest.mark.parametrize("calendars", ["+600s", "+2d", "-2d"], indirect=True)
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

        await wait_until(another_leads, what="another node to lead", timeout_seconds=20)
