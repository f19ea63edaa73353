"""Faults on real processes: each one has an effect and is undone."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from quorate.chaos.checkers import Evidence
from quorate.chaos.checkers.nodes import raft, replicas
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.history import Recorder, Type
from quorate.chaos.lab.observer import Observer, Views, leader_of
from quorate.chaos.lab.recording_client import Process, RecordingClient
from quorate.chaos.targets.local import LocalTarget
from quorate.chaos.targets.target import Unsupported, alone, deaf, ring_of_majorities
from quorate.node.local.cluster import LocalSettings
from quorate.protocol.wire.ids import new_id
from tests.waiting import wait_until

pytestmark = pytest.mark.faults


@pytest.fixture(autouse=True)
def state_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write the journals of these tests to a temporary directory."""
    monkeypatch.setenv("QUORATE_CHAOS_STATE", str(tmp_path / "state"))


@pytest_asyncio.fixture
async def target(tmp_path: Path, free_port: int) -> AsyncIterator[LocalTarget]:
    """Three nodes without workers."""
    settings = LocalSettings(data=tmp_path, workers=0, http_port=free_port, raft_port=free_port)
    target = LocalTarget(settings)
    try:
        await target.start()
        yield target
    finally:
        await target.stop()


async def test_a_leader_that_is_cut_off_steps_down_and_comes_back(target: LocalTarget) -> None:
    async with Observer(target.urls, time.monotonic) as observer:
        old = await observer.leader()
        others = set(target.nodes) - {old}

        await target.cut(alone(old, target.nodes))
        new = await observer.leader(among=others)
        await observer.until(
            "the old one steps down",
            lambda views: (sight := views[old]) is not None and sight.role != "leader",
        )
        assert await target.held_back() > 0
        await target.mend()
        await observer.until(
            "all follow one leader",
            lambda views: (
                len({sight.term for sight in views.values() if sight}) == 1
                and None not in views.values()
                and leader_of(views) is not None
            ),
        )

    assert new != old
    evidence = Evidence(observations=observer.observations, nodes=target.nodes)
    assert raft(evidence).status is Status.HELD
    assert replicas(evidence).status is Status.HELD


async def test_a_killed_and_a_frozen_node_come_back(target: LocalTarget) -> None:
    async with Observer(target.urls, time.monotonic) as observer:
        leader = await observer.leader()
        first, second = sorted(set(target.nodes) - {leader})

        await target.kill(first)
        await observer.until("it is silent", lambda views: views[first] is None)
        await target.revive(first)
        await observer.until("it is back", lambda views: views[first] is not None)
        await target.freeze(second)
        await observer.until("it is silent", lambda views: views[second] is None)
        await target.thaw(second)
        await observer.until("it is back", lambda views: views[second] is not None)


@pytest.mark.parametrize("fault", ["slow", "throttle", "lose"])
async def test_a_faulty_link_is_felt_and_the_cluster_goes_on(
    target: LocalTarget, fault: str
) -> None:
    amount = {"slow": 0.05, "throttle": 20_000.0, "lose": 0.5}[fault]
    recorder = Recorder()
    async with (
        Observer(target.urls, time.monotonic) as observer,
        aiohttp.ClientSession() as session,
    ):
        client = RecordingClient(recorder, target.urls, session)
        leader = await observer.leader()
        node = next(each for each in target.nodes if each != leader)
        await getattr(target, fault)([(leader, node)], amount)

        row = await client.ask(Process("a"), "submit", _submission(), node=leader)
        felt = await wait_until(target.held_back, what="bytes to be held")
        await target.mend()

        assert row.type is Type.OK
        assert felt > 0
        assert await target.held_back() == 0
        await observer.until("all follow one leader", is_whole)


async def test_reset_links_break_and_are_made_again(target: LocalTarget) -> None:
    async with Observer(target.urls, time.monotonic) as observer:
        old = await observer.leader()

        await target.reset(alone(old, target.nodes))
        await observer.leader(among=set(target.nodes) - {old})
        assert await target.held_back() > 0
        await target.mend()

        await observer.until("all follow one leader", is_whole)


async def test_a_disconnected_node_stays_so_when_other_ways_are_mended(
    target: LocalTarget,
) -> None:
    async with Observer(target.urls, time.monotonic) as observer:
        old = await observer.leader()
        others = set(target.nodes) - {old}
        await target.disconnect(old)
        await observer.leader(among=others)
        await target.mend()
        assert target.is_disconnected(old)
        with pytest.raises(Unsupported, match="--target docker"):
            await target.reconnect(old, changed_address=True)

        await target.reconnect(old)

        await observer.until("all follow one leader", is_whole)
    assert not target.is_disconnected(old)


async def test_a_flipped_bit_is_refused_and_the_node_comes_back_empty(target: LocalTarget) -> None:
    with pytest.raises(Unsupported, match="kill it first"):
        await target.flip_bit("node1", "log")
    await target.kill("node1")
    with pytest.raises(Unsupported, match="holds no snapshot yet"):
        await target.flip_bit("node1", "snapshot")

    flipped = await target.flip_bit("node1", "log")
    await target.revive("node1")
    assert await target.cluster.children["node1"].wait() != 0
    await target.put_disk_aside("node1")
    await target.revive("node1")

    assert ".log, byte " in flipped
    async with Observer(target.urls, time.monotonic) as observer:
        await observer.until("all follow one leader", is_whole)


async def test_flipping_the_same_bit_again_is_the_undo(target: LocalTarget) -> None:
    await target.kill("node1")

    first = await target.flip_bit("node1", "log")
    second = await target.flip_bit("node1", "log")
    await target.revive("node1")

    assert first == second
    async with Observer(target.urls, time.monotonic) as observer:
        await observer.until("all follow one leader", is_whole)


@pytest.mark.slow
def test_every_shape_of_a_cut_names_the_ways_that_it_cuts() -> None:
    nodes = ("a", "b", "c")

    assert set(alone("a", nodes)) == {("a", "b"), ("b", "a"), ("a", "c"), ("c", "a")}
    assert set(deaf("a", nodes)) == {("b", "a"), ("c", "a")}
    assert len(ring_of_majorities(nodes)) == 3
    five = ring_of_majorities("abcde")
    assert all(len([link for link in five if link[0] == name]) == 2 for name in "abcde")


def is_whole(views: Views) -> bool:
    """Whether every node answers, and all are in one term with a leader."""
    terms = {sight.term if sight else None for sight in views.values()}
    return len(terms) == 1 and None not in terms and leader_of(views) is not None


def _submission() -> dict[str, object]:
    return {"id": new_id(), "type": "noop", "data": None}
