"""A restarted node is ready, and counts tasks for Prometheus, once it has caught up."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from prometheus_client.parser import text_string_to_metric_families

from quorate.base.values.new_task import TypeOptions
from quorate.cluster.raft import disk_speed
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.server import readiness
from tests.cluster.conftest import Cluster, SlowDisk, a_task
from tests.gateway.conftest import serve_replica
from tests.stalls import stalls_hidden
from tests.waiting import wait_until

CATCHING_UP = {"status": "not ready", "reason": "this node is catching up"}


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    """Three nodes that have not been started."""
    cluster = Cluster(3, tmp_path, {})
    with stalls_hidden():
        yield cluster
        for node_id in list(cluster.replicas):
            await cluster.stop(node_id)


@contextlib.asynccontextmanager
async def served(replica: Replica) -> AsyncIterator[aiohttp.ClientSession]:
    """A plain HTTP client of a gateway to *replica*."""
    runner = await serve_replica(replica)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as http:
        yield http
    await runner.cleanup()


async def page(http: aiohttp.ClientSession, path: str) -> tuple[int, Any]:
    async with http.get(path) as answer:
        return answer.status, await answer.json(content_type=None)


async def readyz(http: aiohttp.ClientSession, status: int) -> Any:
    """Wait until `/readyz` responds with *status*, and return the response."""
    async with asyncio.timeout(20):
        while (answer := await page(http, "/readyz"))[0] != status:
            pass
    return answer[1]


async def quorum(http: aiohttp.ClientSession) -> None:
    """Wait until the node sees a leader with a quorum."""
    async with asyncio.timeout(20):
        while not (await page(http, "/cluster"))[1]["quorum"]:
            pass


async def counters(http: aiohttp.ClientSession) -> dict[str, float]:
    """Scrape the metrics. Each key is a metric's name, followed by its first label value if any."""
    async with http.get("/metrics") as answer:
        families = text_string_to_metric_families(await answer.text())
        return {
            " ".join([sample.name, *list(sample.labels.values())[:1]]): sample.value
            for family in families
            for sample in family.samples
        }


async def first_scrape_with(http: aiohttp.ClientSession, name: str) -> dict[str, float]:
    """The first scrape in which this number is above 0."""
    async with asyncio.timeout(20):
        while not (scrape := await counters(http)).get(name):
            pass
    return scrape


@pytest.mark.slow
async def test_a_node_is_ready_once_it_holds_what_was_committed_without_it(
    cluster: Cluster,
) -> None:
    for node_id in cluster.addresses:
        await cluster.start(node_id)
    await cluster.replicas["node1"].propose(a_task())
    away = cluster.follower().node_id
    # It must have stored that the cluster is formed, or it sees no quorum while its disk stalls.
    await cluster.replicas[away].read(GetCounts())
    await cluster.stop(away)
    missed = (await cluster.leader().propose(a_task())).index

    disk = SlowDisk()
    with disk.stalled():
        back = await cluster.start(away, host=disk)
        async with served(back) as http:
            await quorum(http)
            behind = await page(http, "/readyz")
            disk.may_write.set()
            await readyz(http, 200)

    assert behind == (503, CATCHING_UP)
    assert back.status().applied_index >= missed


@pytest.mark.slow
async def test_a_node_that_falls_far_behind_is_no_longer_ready(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "CHECK_SECONDS", 0.02)
    monkeypatch.setattr(readiness, "BEHIND_SECONDS", 0.2)
    disks = {node_id: SlowDisk() for node_id in cluster.addresses}
    for node_id, disk in disks.items():
        await cluster.start(node_id, host=disk)
    await cluster.replicas["node1"].propose(a_task())
    slow = cluster.follower()

    async with served(slow) as http:
        await readyz(http, 200)
        with disks[slow.node_id].stalled():
            await cluster.leader().propose(a_task())
            behind = await readyz(http, 503)
        await readyz(http, 200)

    assert behind == CATCHING_UP


@pytest.mark.parametrize(
    ("pause_seconds", "expected"),
    [(0, None), (readiness.BEHIND_SECONDS + 1, CATCHING_UP["reason"])],
)
async def test_an_answer_of_the_leader_is_as_old_as_its_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pause_seconds: float, expected: str | None
) -> None:
    monkeypatch.setattr(readiness, "CHECK_SECONDS", 3600)  # Only the first check counts.
    loop, alone = asyncio.get_running_loop(), Cluster(1, tmp_path, {})
    clock = loop.time
    replica = await alone.start("node1")
    await replica.read(GetCounts())
    checks = readiness.Readiness(replica, Notifier())

    async with asyncio.TaskGroup() as group:
        checking = group.create_task(checks.run())
        # This runs after the check has asked, and before it gets the answer.
        loop.call_soon(monkeypatch.setattr, loop, "time", lambda: clock() + pause_seconds)
        await wait_until(lambda: checks.has_caught_up)
        reason = checks.unready_reason()
        checking.cancel()
    await alone.stop("node1")

    assert reason == expected


@pytest.mark.slow
async def test_all_nodes_are_ready_after_they_were_restarted_at_once(cluster: Cluster) -> None:
    for node_id in cluster.addresses:
        await cluster.start(node_id)
    index = (await cluster.replicas["node1"].propose(a_task())).index
    for node_id in cluster.addresses:
        await cluster.stop(node_id)

    async with contextlib.AsyncExitStack() as stack:
        first = await stack.enter_async_context(served(await cluster.start("node1")))
        alone = await page(first, "/readyz")
        others = [
            await stack.enter_async_context(served(await cluster.start(node_id)))
            for node_id in ("node2", "node3")
        ]
        for http in (first, *others):
            await readyz(http, 200)

    assert alone == (503, {"status": "not ready", "reason": "no leader with a quorum is known"})
    assert all(replica.status().applied_index >= index for replica in cluster.replicas.values())


@pytest.mark.slow
async def test_counters_never_go_back_when_a_node_restarts(tmp_path: Path) -> None:
    alone = Cluster(1, tmp_path, {})
    replica = await alone.start("node1")
    for _ in range(3):
        await replica.propose(a_task())
    await alone.stop("node1")

    disk = SlowDisk()
    with disk.stalled():
        back = await alone.start("node1", host=disk)
        async with served(back) as http:
            await quorum(http)
            early = await counters(http)
            disk.may_write.set()
            replayed = await first_scrape_with(http, "quorate_tasks_submitted_total")
            await back.propose(a_task())
            told = await first_scrape_with(http, "quorate_events_total submitted")
    await alone.stop("node1")

    assert {"quorate_is_leader", "process_cpu_seconds_total"} <= early.keys()
    assert not {"quorate_tasks_submitted_total", "quorate_tasks pending"} & early.keys()
    assert replayed["quorate_tasks_submitted_total"] == replayed["quorate_tasks pending"] == 3
    assert replayed["quorate_events_total submitted"] == 0
    assert told["quorate_events_total submitted"] == 1
    assert told["quorate_tasks_submitted_total"] == 4


@pytest.mark.slow
async def test_a_leader_whose_disk_is_stuck_is_not_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_speed, "STUCK_SECONDS", 0.2)
    cluster, disk = Cluster(1, tmp_path, {}), SlowDisk()
    replica = await cluster.start("node1", host=disk)

    async with served(replica) as http:
        await readyz(http, 200)
        with disk.stalled():
            proposal = asyncio.ensure_future(replica.propose(a_task()))
            stuck = await readyz(http, 503)
            metrics = await counters(http)
        await proposal
        await readyz(http, 200)
    await cluster.stop("node1")

    assert stuck == {"status": "not ready", "reason": "this node's disk is too slow"}
    assert metrics["quorate_disk_too_slow"] == 1
    assert metrics["quorate_slow_disk_transfers_total"] == 0


@pytest.mark.slow
async def test_a_task_gets_its_types_options_on_a_node_that_has_just_restarted(cluster):
    for node_id in cluster.addresses:
        await cluster.start(node_id)
    await cluster.replicas["node1"].upgrade()
    await cluster.leader().propose(SetTypeOptions(("pay",), (TypeOptions("pay", queue="money"),)))
    for node_id in cluster.addresses:
        await cluster.stop(node_id)

    # Without a majority, the node cannot apply its log, which says what rules the cluster uses.
    async with served(await cluster.start("node1")) as http:
        submitting = asyncio.ensure_future(http.post("/tasks", json={"type": "pay", "data": 1}))
        await page(http, "/readyz")
        await page(http, "/readyz")
        for node_id in ("node2", "node3"):
            await cluster.start(node_id)
        task = await (await submitting).json()

    assert task["queue"] == "money"
