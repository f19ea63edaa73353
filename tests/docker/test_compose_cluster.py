"""Faults on the containers of docker-compose.yml: each has an effect, and no task is lost."""

from __future__ import annotations

import asyncio
import subprocess
import time
from typing import Any

import pytest

from quorate.chaos.lab.history import Type
from quorate.chaos.targets.target import Unsupported, alone, deaf
from tests.docker.conftest import BUILDS_THE_IMAGE, Cluster
from tests.manual.pages import code
from tests.waiting import wait_until

pytestmark = [pytest.mark.asyncio(loop_scope="session"), BUILDS_THE_IMAGE]

DEPOSED_SECONDS = 2.0


@pytest.mark.slow
async def test_a_task_submitted_to_any_node_is_completed(cluster: Cluster) -> None:
    rows = [
        await cluster.submit(node, type="echo", data={"from": node})
        for node in cluster.target.nodes
    ]

    results = [await cluster.result(row.value["id"]) for row in rows]

    assert results == [{"from": node} for node in cluster.target.nodes]


async def test_a_leader_in_the_minority_commits_nothing_and_steps_down(cluster: Cluster) -> None:
    known = (await cluster.submit("node1")).value["id"]
    await cluster.whole()  # So that the isolated node also knows the task.
    old = await cluster.observer.leader()
    others = sorted(set(cluster.target.nodes) - {old})
    before = len(cluster.recorder.history())

    async with cluster.writers(cluster.target.nodes, each=3):
        await _first_acknowledged(cluster, old)
        await cluster.target.cut(alone(old, cluster.target.nodes))
        cut_at = time.monotonic()
        await cluster.observer.until(
            f"{old} steps down",
            lambda views: (sight := views[old]) is not None and sight.role != "leader",
        )
        deposed_after = time.monotonic() - cut_at
        new = await cluster.observer.leader(among=set(others))
        there = await _first_acknowledged(cluster, new)
        assert await cluster.target.held_back() > 0, "the cut dropped nothing"

        write = {"type": "noop", "data": None}
        later = await cluster.status(old, "POST", "/tasks", json=write)
        read = await cluster.status(old, "GET", f"/tasks/{known}")
        stale, staleness = await _stale(cluster, old, known)
    rows = cluster.recorder.history()[before:]
    await cluster.target.mend()
    await cluster.whole()

    assert deposed_after <= DEPOSED_SECONDS
    assert there, "the majority's clients went on"
    at_old = [row for row in rows if row.node == old and row.returned >= cut_at]
    # The requests in flight at the cut may all be committed already; `lost` checks those. The node
    # then accepts the writers' next requests, and cannot commit them.
    answers = [row.value for row in at_old]
    assert "outcome_unknown" in answers, f"the isolated leader answered: {answers}"
    later_rows = [row for row in at_old if row.invoked > cut_at]
    assert not [row for row in later_rows if row.type is Type.OK], "a minority acknowledged a write"
    assert later == (503, "no_quorum")
    assert read == (503, "no_quorum")
    assert stale == 200
    assert float(staleness) > 0
    assert not await cluster.lost(rows)


async def test_a_deaf_leader_is_heard_and_steps_down_all_the_same(cluster: Cluster) -> None:
    """The other nodes still get the leader's heartbeats, so they elect nobody until it resigns."""
    old = await cluster.observer.leader()
    others = set(cluster.target.nodes) - {old}
    term = _term(cluster, old)

    await cluster.target.cut(deaf(old, cluster.target.nodes))
    await cluster.observer.until(
        f"{old} steps down",
        lambda views: (sight := views[old]) is not None and sight.role != "leader",
    )
    views = dict(cluster.observer.newest)
    held_on = {node for node in others if (sight := views[node]) and sight.term == term}

    new = await cluster.observer.leader(among=others)
    assert held_on == others, "one of them had not heard the deaf leader, and asked for votes"
    assert new != old
    assert await cluster.target.held_back() > 0


async def test_a_node_that_comes_back_at_another_address_is_found(cluster: Cluster) -> None:
    leader = await cluster.observer.leader()
    node = next(each for each in cluster.target.nodes if each != leader)
    before = cluster.target.address_of(node)

    await cluster.target.disconnect(node)
    assert cluster.target.is_disconnected(node)
    missed = await cluster.submit(leader)
    cut_off = await cluster.status(node, "GET", f"/tasks/{missed.value['id']}")
    await cluster.target.reconnect(node, changed_address=True)
    await cluster.whole()

    assert cut_off == (503, "no_quorum"), "its clients reach it, and it reaches nobody"
    assert cluster.target.address_of(node) not in {"", before}
    assert (await cluster.status(node, "GET", f"/tasks/{missed.value['id']}"))[0] == 200


async def test_a_node_that_is_plugged_in_again_keeps_its_address(cluster: Cluster) -> None:
    leader = await cluster.observer.leader()
    before = cluster.target.address_of(leader)

    await cluster.target.disconnect(leader)
    await cluster.observer.leader(among=set(cluster.target.nodes) - {leader})
    await cluster.target.reconnect(leader)
    await cluster.whole()

    assert cluster.target.address_of(leader) == before


async def test_the_commands_of_the_manual_make_and_end_a_partition(cluster: Cluster) -> None:
    target = cluster.target
    (text,) = (each for each in code("docs/operating/docker.md", "sh") if "docker network" in each)
    # The versions of Compose name containers differently.
    text = text.replace("PROJECT-node1-1", target.container_of("node1"))
    disconnect, connect = text.replace("PROJECT", target.project).splitlines()

    await asyncio.to_thread(subprocess.check_call, disconnect.split())
    try:
        cut_off = await cluster.submit("node1")
        async with cluster.writers(["node2", "node3"], each=1):
            others = [await _first_acknowledged(cluster, node) for node in ("node2", "node3")]
    finally:
        await asyncio.to_thread(subprocess.check_call, connect.split())
    await cluster.whole()

    assert cut_off.type is not Type.OK
    assert all(others)

    # Docker has chosen the node's address. The other tests need a fixed one.
    await target.disconnect("node1")
    await target.reconnect("node1", changed_address=True)


async def test_when_all_are_killed_and_started_again_nothing_is_lost(cluster: Cluster) -> None:
    names = (*cluster.target.nodes, *cluster.target.workers)
    starts = {name: cluster.target.start_of(name) for name in names}
    rows = [await cluster.submit(node) for node in cluster.target.nodes]

    await cluster.target.kill_all()
    assert all(cluster.target.has_ended(name) for name in names)
    await cluster.target.revive_all()
    await cluster.whole()

    assert not [name for name in names if cluster.target.start_of(name) == starts[name]]
    assert not await cluster.lost(rows)
    later = await cluster.submit("node1", type="echo", data="still here")
    assert await cluster.result(later.value["id"]) == "still here"


async def test_a_rolling_restart_is_a_restart_of_each(cluster: Cluster) -> None:
    before = len(cluster.recorder.history())
    async with cluster.writers(cluster.target.nodes, each=1):
        for node in cluster.target.nodes:
            start = cluster.target.start_of(node)
            await cluster.target.restart(node)
            assert cluster.target.start_of(node) != start
            await cluster.observer.until(
                f"{node} is back", lambda views: None not in views.values()
            )
    await cluster.whole()

    assert not await cluster.lost(cluster.recorder.history()[before:])


async def test_a_frozen_node_stands_still_and_catches_up(cluster: Cluster) -> None:
    leader = await cluster.observer.leader()
    node = next(each for each in cluster.target.nodes if each != leader)

    await cluster.target.freeze(node)
    assert cluster.target.is_stopped(node)
    row = await cluster.submit(leader)
    await cluster.target.thaw(node)
    await cluster.whole()

    assert not cluster.target.is_stopped(node)
    assert (await cluster.status(node, "GET", f"/tasks/{row.value['id']}"))[0] == 200


@pytest.mark.parametrize("fault", ["reset", "throttle", "lose", "slow"])
async def test_a_faulty_link_is_felt_and_the_cluster_goes_on(cluster: Cluster, fault: str) -> None:
    leader = await cluster.observer.leader()
    node = next(each for each in cluster.target.nodes if each != leader)
    amount: dict[str, float] = {"throttle": 4096.0, "lose": 0.3, "slow": 0.05}
    arguments = [amount[fault]] if fault in amount else []
    try:
        await getattr(cluster.target, fault)(alone(node, cluster.target.nodes), *arguments)
    except Unsupported as error:
        if fault != "slow" or "netem" not in str(error):
            raise
        pytest.skip("this kernel has no netem")

    rows = [await cluster.submit(leader) for _ in range(5)]

    async def is_felt() -> bool:
        return await cluster.target.held_back() > 0

    await wait_until(is_felt, what="packets to be stopped or queued")
    assert {row.type for row in rows} == {Type.OK}


async def test_a_flipped_bit_is_found_and_the_node_comes_back_empty(cluster: Cluster) -> None:
    leader = await cluster.observer.leader()
    node = next(each for each in cluster.target.nodes if each != leader)
    with pytest.raises(Unsupported, match="kill it first"):
        await cluster.target.flip_bit(node, "log")
    row = await cluster.submit(leader)
    await cluster.target.kill(node)

    flipped = await cluster.target.flip_bit(node, "log")
    await cluster.target.revive(node)

    async def is_refused() -> bool:
        return "is damaged at byte" in await cluster.target.last_words(node)

    await wait_until(is_refused, what=f"{node} to refuse its log")
    await cluster.target.kill(node)
    await cluster.target.put_disk_aside(node)
    await cluster.target.revive(node)
    await cluster.whole()
    assert ".log, byte " in flipped
    assert not await cluster.lost([row])


async def test_a_cut_outlives_the_restart_of_the_node_that_it_cuts_off(cluster: Cluster) -> None:
    """A restarted container has a new network namespace, in which the rules must be set again."""
    leader = await cluster.observer.leader()
    node = next(each for each in cluster.target.nodes if each != leader)
    await cluster.target.cut(alone(node, cluster.target.nodes))

    await cluster.target.restart(node)
    await cluster.observer.until(f"{node} answers", lambda views: views[node] is not None)

    assert await cluster.status(node, "GET", "/queues") == (503, "no_quorum")


async def test_five_workers_share_what_three_did(cluster: Cluster) -> None:
    added = await cluster.target.scale(5)
    workers = cluster.target.workers

    async def all_joined() -> set[str] | None:
        sessions = {cluster.target.session_of(worker) for worker in workers}
        return None if None in sessions else {str(session) for session in sessions}

    await wait_until(all_joined, what="five workers to join", timeout_seconds=90)
    # Submit as many tasks at once as five workers have slots, so that four workers cannot take all.
    rows = await asyncio.gather(
        *(cluster.submit("node1", type="sleep", data=4.0) for _ in range(20))
    )
    for row in rows:
        await cluster.result(row.value["id"])
    tasks = [await _task(cluster, row.value["id"]) for row in rows]

    assert added == {"worker4", "worker5"}
    assert len(workers) == 5
    # On a busy host, a worker that is still starting may have to register a second time.
    assert {task["worker_id"] for task in tasks} == await all_joined()


def _term(cluster: Cluster, node: str) -> int:
    sight = cluster.observer.newest[node]
    assert sight is not None
    return sight.term


async def _task(cluster: Cluster, task_id: str) -> dict[str, Any]:
    _status, body = await cluster.status("node1", "GET", f"/tasks/{task_id}")
    found: dict[str, Any] = body
    return found


async def _first_acknowledged(cluster: Cluster, node: str) -> bool:
    """Wait until a write through *node* that starts now or later is acknowledged."""
    since = time.monotonic()

    async def is_acknowledged() -> bool:
        return any(
            row.node == node and row.type is Type.OK and row.invoked >= since
            for row in reversed(cluster.recorder.history())
        )

    return await wait_until(is_acknowledged, what=f"{node} to acknowledge a write")


async def _stale(cluster: Cluster, node: str, task_id: str) -> tuple[int, str]:
    url = f"{cluster.target.urls[node]}/tasks/{task_id}"
    async with cluster.session.get(url, params={"consistency": "stale"}) as answer:
        await asyncio.wait_for(answer.read(), 5)
        return answer.status, answer.headers.get("Quorate-Staleness", "nan")
