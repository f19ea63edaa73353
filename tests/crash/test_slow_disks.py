"""Real processes whose syncs are slow: who leads, and who is ready."""

from __future__ import annotations

import asyncio
import time

import aiohttp
import pytest

from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.crash.syncs import slow_syncs
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

WRITERS = 4
PATIENCE_SECONDS = 40


class Writing:
    """A cluster with clients that keep submitting tasks through one follower."""

    def __init__(self, cluster, http, leader):
        self.cluster, self.leader = cluster, leader
        self.follower = next(name for name in cluster.places if name != leader)
        self.acknowledged = 0
        self._http = http

    async def write(self):
        url = f"{self.cluster.places[self.follower].url}/tasks"
        while True:
            async with self._http.post(url, json={"type": "echo", "data": 1}) as answer:
                self.acknowledged += answer.status == 201

    async def rate(self, count):
        """Wait for *count* more acknowledgements, and return how many came in a second."""
        began, before = time.monotonic(), self.acknowledged

        async def are_acknowledged():
            return self.acknowledged >= before + count

        await wait_until(are_acknowledged, f"{count} writes")
        return (self.acknowledged - before) / (time.monotonic() - began)

    async def get(self, name, path):
        async with self._http.get(self.cluster.places[name].url + path) as answer:
            return await answer.text()

    def slowed(self, name, seconds):
        return slow_syncs(self.cluster.children[name].pid, seconds=seconds)


@pytest.fixture
async def writing(tmp_path, free_port):
    settings = LocalSettings(data=tmp_path, workers=0, http_port=free_port, raft_port=free_port + 5)
    async with LocalCluster(settings) as cluster, aiohttp.ClientSession() as http:
        await cluster.start()
        writing = Writing(cluster, http, await cluster.wait_ready())
        writers = [asyncio.create_task(writing.write()) for _ in range(WRITERS)]
        yield writing
        for writer in writers:
            writer.cancel()
        await asyncio.gather(*writers, return_exceptions=True)


async def test_a_leader_with_a_slow_disk_gives_way(writing, report, tmp_path):
    slow = writing.leader
    before = await writing.rate(300)

    async def another_leads():
        return (await writing.cluster.view(writing.follower))["leader"] not in (None, slow)

    async def is_not_ready():
        return "disk is too slow" in await writing.get(slow, "/readyz")

    async with writing.slowed(slow, 4.5):
        began = time.monotonic()
        await wait_until(another_leads, "another node to lead")
        took = time.monotonic() - began
        after = await writing.rate(300)
        await wait_until(is_not_ready, f"{slow} to say that it is not ready")
        metrics = await writing.get(slow, "/metrics")

    report(f"{before:.0f} writes a second; a new leader after {took:.1f} s; then {after:.0f}")
    assert "quorate_slow_disk_transfers_total 1.0" in metrics
    assert "but a majority needs only" in (tmp_path / "logs" / f"{slow}.log").read_text()
