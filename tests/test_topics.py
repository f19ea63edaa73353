"""Topics on real nodes: without a quorum, and under a flood."""

import asyncio
import re
from pathlib import Path

import aiohttp
import pytest

from quorate import Client


def resident_bytes(cluster):
    texts = (Path(f"/proc/{each.pid}/status").read_text() for each in cluster.children.values())
    return [int(re.search(r"VmRSS:\s*(\d+)", text)[1]) << 10 for text in texts]


async def flood(url):
    """Publish 100 MB in large messages, and 9,000 small ones."""

    async def publish(size, count):
        for _ in range(count):
            await client.publish("flood", bytes(size))

    async with Client(url) as client:
        await asyncio.gather(publish(500_000, 200), *[publish(100, 30) for _ in range(300)])


@pytest.mark.faults
async def test_a_flood_with_stalled_readers_causes_no_election_and_no_growth(start_cluster):
    cluster = await start_cluster(workers=0)
    term = (await cluster.view("node1"))["term"]
    before = resident_bytes(cluster)

    async with aiohttp.ClientSession(headers={"Accept": "text/event-stream"}) as session:
        stalled = [await session.get(f"{url}/topics") for url in cluster.urls]
        for _ in range(3):
            await asyncio.gather(*map(flood, cluster.urls))
        after = resident_bytes(cluster)
        for each in stalled:
            each.close()

    assert (await cluster.view("node1"))["term"] == term
    # Each node has taken 300 MB itself. Buffers and the allocator hold 30 to 70 MiB at any time.
    assert max(new - old for old, new in zip(before, after, strict=True)) < 128 << 20


@pytest.mark.slow
async def test_messages_reach_other_nodes_and_need_no_quorum(start_cluster):
    cluster = await start_cluster(workers=0)
    leader = await cluster.wait_ready()
    follower, other = cluster.places.keys() - {leader}
    async with cluster.client(leader) as there, cluster.client(follower) as here:
        messages = await here.subscribe(on_gap=lambda: None)  # Each killed node leaves a gap.
        await there.publish("far", bytes(1_000_000))
        assert await anext(messages) == ("far", bytes(1_000_000))

        await asyncio.gather(cluster.kill(leader), cluster.kill(other))
        await here.publish("near")
        assert await anext(messages) == ("near", None)
