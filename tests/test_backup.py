"""Back up a cluster of real processes under load, and restore it as another cluster."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from quorate.client.client import Client
from quorate.client.errors import EventsGone, LeaseLost
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.conftest import CommandLine
from tests.seeds import SEED
from tests.waiting import wait_until

StartCluster = Callable[..., Awaitable[LocalCluster]]


@pytest.mark.faults
async def test_a_backup_under_load_has_all_that_was_acknowledged_before_it(
    start_cluster: StartCluster, command_line: CommandLine, tmp_path: Path, free_port: int
) -> None:
    cluster = await start_cluster(nodes=3, workers=1)
    acknowledged: list[str] = []
    async with Client(cluster.urls) as client:
        event = (await anext(client.events(from_oldest=True)))["position"]
        worker = (await client.register(queues=["held"], slots=1))["worker_id"]
        held = await client.submit("slow", queue="held")
        (lease,) = await client.lease(worker, wait=10)

        async def submit() -> None:
            while True:
                acknowledged.append((await client.submit("echo", len(acknowledged))).id)

        load = [asyncio.create_task(submit()) for _ in range(8)]
        await wait_until(lambda: len(acknowledged) >= 500)
        before = tuple(acknowledged)
        await client.backup(tmp_path / "backup")
        for task in load:
            task.cancel()
        await asyncio.gather(*load, return_exceptions=True)
    assert len(acknowledged) > len(before)
    await cluster.stop()

    http, raft = f"127.0.0.1:{free_port}", f"127.0.0.1:{free_port + 1}"
    done = await asyncio.to_thread(
        command_line.run,
        "restore",
        "--no-maintenance",
        str(tmp_path / "backup"),
        "--data",
        str(tmp_path / "new"),
    )
    options = ("--id", "new", "--cluster", f"new={raft}", "--http", http, "--lease-seconds", "1")
    assert done.returncode == 0, done.stderr
    with command_line.running("node", *options, "--data", str(tmp_path / "new")):
        async with Client(http) as client:
            tasks = {task["id"] async for task in client.tasks()}
            with pytest.raises(EventsGone):
                await anext(client.events(after=event))
            again = (await client.register(queues=["held"], slots=1))["worker_id"]
            (newer,) = await client.lease(again, wait=30)
            with pytest.raises(LeaseLost):
                await client.complete(held.id, lease["lease_token"], "old")

    assert set(before) <= tasks
    assert newer["id"] == held.id
    assert newer["lease_token"] > lease["lease_token"] + 1_000_000


@pytest.mark.faults
@pytest.mark.parametrize("seed", [5, pytest.param(SEED, marks=pytest.mark.search)])
async def test_nodes_that_are_killed_while_a_restored_cluster_forms_lose_nothing(
    command_line: CommandLine,
    small_cluster: list[str],
    tmp_path: Path,
    free_port: int,
    seed: int,
) -> None:
    chance = random.Random(seed)
    async with Client(small_cluster) as client:
        task = await client.submit("later", delay=1000)
        await client.backup(tmp_path / "backup")
    data = str(tmp_path / "new" / "node1")
    await asyncio.to_thread(
        command_line.run, "restore", "--no-maintenance", "backup", "--data", data
    )

    settings = LocalSettings(
        data=tmp_path / "new", workers=0, http_port=free_port, raft_port=free_port + 5
    )
    async with LocalCluster(settings) as cluster:
        await cluster.start()
        for _ in range(3):
            for name in chance.sample(list(cluster.places), chance.choice((1, 3))):
                await cluster.kill(name)
                await cluster.start_node(name)
        await cluster.wait_ready()
        views = []
        for name in cluster.places:
            async with cluster.client(name, patience_seconds=10) as client:
                views.append(await client.task(task.id))

    assert [view["status"] for view in views] == ["scheduled"] * 3
