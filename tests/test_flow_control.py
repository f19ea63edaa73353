"""Limits, keys and unique tasks keep working on real nodes while their leaders are killed."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import aclosing

import pytest

from quorate import Client
from tests.conftest import StartCluster

pytestmark = pytest.mark.faults

TASKS = 120
KEYS = 5
ALLOWED = 3
ENDS = ("completed", "failed", "cancelled", "expired")


async def test_failovers_exceed_no_limit_and_break_no_order(start_cluster: StartCluster) -> None:
    cluster = await start_cluster(nodes=3, workers=2)
    async with Client(cluster.urls) as client:
        await client.set_limit("api", concurrency=ALLOWED)
        ids = [
            (await client.submit("sleep", 0.05, key=f"k{number % KEYS}", limits={"api": 1})).id
            for number in range(TASKS)
        ]
        seen = asyncio.create_task(all_events(client, set(ids)))
        for _ in range(2):
            leader = (await client.cluster())["leader"]
            await cluster.kill(leader)
            await cluster.start_node(leader)
            await cluster.wait_ready()
        events = await asyncio.wait_for(seen, timeout=90)

    running: set[str] = set()
    started: defaultdict[int, list[str]] = defaultdict(list)
    for event in events:
        if event["kind"] == "leased":
            running.add(event["task_id"])
            key = ids.index(event["task_id"]) % KEYS
            if event["task_id"] not in started[key]:
                started[key].append(event["task_id"])
        elif event["kind"] != "submitted":
            running.discard(event["task_id"])
        assert len(running) <= ALLOWED
    for key, order in started.items():
        assert order == ids[key::KEYS]


async def all_events(client: Client, ids: set[str]) -> list[dict[str, str]]:
    """The events of these tasks, once all of them have ended."""
    events = []
    left = set(ids)
    async with aclosing(client.events(from_oldest=True)) as stream:
        async for event in stream:
            if event["task_id"] in ids and event["kind"] != "progress":
                events.append(event)
                if event["kind"] in ENDS:
                    left.discard(event["task_id"])
            if not left:
                break
    return events


async def test_a_unique_task_is_submitted_once_across_a_failover(
    start_cluster: StartCluster,
) -> None:
    cluster = await start_cluster(nodes=3, workers=0)
    async with Client(cluster.urls) as client:
        first = await client.submit("report", {"day": 1, "of": 2}, unique="unfinished")
        await cluster.kill((await client.cluster())["leader"])
        repeats = [
            await client.submit("report", {"of": 2, "day": 1}, unique="unfinished")
            for _ in range(5)
        ]

    assert {handle.id for handle in repeats} == {first.id}
