"""A real cluster with one node and its gateway, for all tests of a module.

The tests of a module use their own ids, and their own queues if they have workers.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web

from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.ids import new_id
from tests.ports import next_port
from tests.waiting import wait_until


@pytest.fixture
def minority(tmp_path: Path) -> ReplicaSettings:
    """One of three nodes. The others do not run, so it never has a quorum."""
    members = {f"node{n}": f"127.0.0.1:{next_port()}" for n in (1, 2, 3)}
    return ReplicaSettings(
        node_id="node1", members=members, data=tmp_path / "data", http="127.0.0.1:5000"
    )


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def replica(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> AsyncIterator[Replica]:
    """The only node of a cluster, which is a majority by itself."""
    settings = ReplicaSettings(
        node_id="node1",
        members={"node1": f"127.0.0.1:{next_port()}"},
        data=tmp_path_factory.mktemp("node1") / "data",
        http="127.0.0.1:5000",
        # Tests hold leases without sending heartbeats, for however long a busy host needs.
        lease_seconds=getattr(request.module, "NODE_LEASE_SECONDS", 1_800),
    )
    replica = await Replica.start(settings)

    async def is_upgraded() -> bool:
        return replica.machine.version == settings.newest_version

    await wait_until(is_upgraded, what="the newest rules")
    yield replica
    await replica.stop()


async def serve_replica(replica: Replica, port: int = 0) -> web.AppRunner:
    """Start a gateway for *replica*, by default on a free port."""
    app = create_app(defaults=SubmitDefaults())
    runner = await serve(app, "127.0.0.1", port)
    open_app(app, replica)
    return runner


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def url(replica: Replica) -> AsyncIterator[str]:
    """The URL of the replica's gateway."""
    runner = await serve_replica(replica)
    yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def http(url: str) -> AsyncIterator[aiohttp.ClientSession]:
    """A plain HTTP client for the gateway."""
    async with aiohttp.ClientSession(url) as session:

        async def is_ready() -> bool:
            async with session.get("/readyz") as answer:
                return answer.status == 200

        await wait_until(is_ready, what="the node to be ready")
        yield session


@pytest.fixture
def queue() -> str:
    """A queue that no other test uses."""
    return f"queue-{new_id()}"
