"""Each item of a batch has exactly one result, while leaders and workers are killed."""

import asyncio

import pytest

from quorate import Client
from tests.test_deadly_tasks import supervised
from tests.worker.batch_handlers import stamp

pytestmark = pytest.mark.faults

ROUNDS = 3
ITEMS = 600  # In each round.
SETTINGS = {"slots": 1, "lease_seconds": 2.0, "modules": (stamp.function.__module__,)}


@pytest.mark.timeout(240)
async def test_each_item_has_one_result_through_killed_leaders_and_workers(start_cluster):
    cluster = await start_cluster(nodes=3, workers=2, **SETTINGS)
    async with Client(cluster.urls) as client:
        poison, handles = await client.submit(stamp, -1), []
        for turn in range(ROUNDS):
            leader, worker = await cluster.wait_ready(), f"worker{turn % 2 + 1}"
            numbers = range(turn * ITEMS, (turn + 1) * ITEMS)
            handles += await client.submit_many([stamp.submission(each) for each in numbers])
            await handles[numbers[100]].ended()
            await asyncio.gather(cluster.kill(worker), cluster.kill(leader))
            await cluster.start_node(leader)
            await cluster.start_worker(worker)
        results = [await each.result() for each in handles]
        histories = [await client.task_events(each.id) for each in handles]
        dead = await poison.ended()

    assert [number for number, _, _ in results] == list(range(ROUNDS * ITEMS))
    for events, (_, token, _) in zip(histories, results, strict=True):
        assert [each["lease_token"] for each in events if each["kind"] == "completed"] == [token]
    assert (dead["status"], dead["error"]) == ("failed", "ValueError: poison")
    assert max(size for _, _, size in results) == 50
    assert any(each["error"] == "worker lost" for events in histories for each in events)


async def test_only_the_item_that_kills_its_workers_fails(start_cluster):
    cluster = await start_cluster(nodes=1, workers=0, **SETTINGS)
    async with Client(cluster.urls) as client:
        numbers = [*range(20), -9, *range(20)]
        handles = await client.submit_many([stamp.submission(each) for each in numbers])
        async with supervised(cluster, "worker1"):
            errors = [(await each.ended())["error"] for each in handles]

    assert errors.pop(20) == "the worker was lost 3 times while it ran only this task"
    assert errors == [None] * 40
