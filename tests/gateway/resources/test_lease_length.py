"""How long a worker over plain HTTP keeps its session and its tasks, against a real node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

import aiohttp
import pytest
import pytest_asyncio

from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots import recovery
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.tasks.queries import GetTimeline
from tests.gateway.conftest import serve_replica
from tests.ports import next_port

pytestmark = pytest.mark.asyncio(loop_scope="module")

LEASE_SECONDS = 1.0


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def replica(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Replica]:
    """A node with short leases, after the grace period of the first term.

    The grace period is as long as the leases of a new state machine, usually fifteen seconds.
    """
    settings = ReplicaSettings(
        node_id="node1",
        members={"node1": f"127.0.0.1:{next_port()}"},
        data=tmp_path_factory.mktemp("node1") / "data",
        http="127.0.0.1:5000",
        lease_seconds=LEASE_SECONDS,
    )
    with pytest.MonkeyPatch.context() as patch:
        short_leases = partial(StateMachine, lease_ms=round(1_000 * LEASE_SECONDS))
        patch.setattr(recovery, "StateMachine", short_leases)
        replica = await Replica.start(settings)
    await asyncio.sleep(LEASE_SECONDS)
    yield replica
    await replica.stop()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def http(replica: Replica) -> AsyncIterator[aiohttp.ClientSession]:
    """A plain HTTP client whose base is the node's gateway."""
    runner = await serve_replica(replica)
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    async with aiohttp.ClientSession(url) as session:
        yield session
    await runner.cleanup()


async def call(http: aiohttp.ClientSession, path: str, **body: object) -> Any:
    """Send a request. Returns the status and the JSON object of the response."""
    async with http.post(path, json=body) as answer:
        return answer.status, await answer.json()


async def register(http: aiohttp.ClientSession, queue: str) -> str:
    """Register a worker of the queue and return its id."""
    _, session = await call(http, "/workers", queues=[queue])
    return str(session["worker_id"])


@pytest.mark.slow
async def test_a_session_outlasts_a_poll_that_is_longer_than_a_lease(
    http: aiohttp.ClientSession,
) -> None:
    worker = await register(http, "default")

    polled = await call(http, f"/workers/{worker}/lease", wait=2.5 * LEASE_SECONDS)
    again = await call(http, f"/workers/{worker}/lease", wait=0)

    assert (polled, again) == ((200, {"tasks": []}),) * 2


@pytest.mark.slow
async def test_a_task_given_late_in_a_poll_is_the_workers_for_a_whole_lease(
    http: aiohttp.ClientSession, replica: Replica
) -> None:
    silent = await register(http, "default")
    polling = asyncio.create_task(call(http, f"/workers/{silent}/lease", wait=60))
    idle = await register(http, "empty")
    # The worker waits this long.
    await call(http, f"/workers/{idle}/lease", wait=0.8 * LEASE_SECONDS)
    _, task = await call(http, "/tasks", type="process", data=1)
    _, given = await polling

    next_worker = await register(http, "default")
    _, taken = await call(http, f"/workers/{next_worker}/lease", wait=60)

    timeline = (await replica.read(GetTimeline(task["id"]))).value
    assert timeline is not None
    leased_ms = [entry.time_ms for entry in timeline.entries if entry.kind == "leased"]
    assert [lease["id"] for lease in given["tasks"] + taken["tasks"]] == [task["id"]] * 2
    assert leased_ms[1] - leased_ms[0] >= 1_000 * LEASE_SECONDS
