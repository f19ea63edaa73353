"""The audit trail of a cluster that loses its majority."""

import aiohttp
import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.audit.part import ReadTrail
from quorate.cluster.state_machine.commands import RaiseVersion
from tests.cluster.conftest import cluster  # noqa: F401 - A fixture.
from tests.gateway.conftest import serve_replica
from tests.waiting import wait_until


@pytest.mark.slow
async def test_a_repair_needs_no_majority_and_is_recorded_once_there_is_one(cluster):  # noqa: F811
    nodes = await cluster(3)
    replica = nodes.replicas["node1"]
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    await nodes.stop("node2")
    await nodes.stop("node3")
    runner = await serve_replica(replica)

    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as http:
        answer = await http.post("/cluster/continue-without", json={"id": "node3"})
    await nodes.start("node2")

    async def recorded():
        return replica.machine.answer(ReadTrail(1, action="continue_without")).records

    await wait_until(recorded, what="the record")
    await runner.cleanup()
    assert answer.status < 500
    assert [each.target for each in await recorded()] == ["node3"]
