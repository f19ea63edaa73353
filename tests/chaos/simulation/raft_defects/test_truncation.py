"""A follower deletes only entries that conflict with its leader's log."""

from itertools import pairwise

import pytest

from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.raft import log_replication as replicating_module
from quorate.cluster.raft.interfaces import Timing
from tests.chaos.simulation.stage import Fate, Stage, engine

PAYLOAD = b"." * 300
SMALL_BATCH_BYTES = 2_000  # The size of six payloads: a long log needs many messages.


def test_entries_sent_again_truncate_nothing(make_stage, monkeypatch):
    """D2. Two rejections make the leader send the same entries twice. Then the leader dies."""
    monkeypatch.setattr(replicating_module, "BATCH_BYTES", SMALL_BATCH_BYTES)
    stage = make_stage(latency=(0.08, 0.08))  # A round trip is longer than a heartbeat interval.
    leader = stage.form()
    follower, laggard = stage.others(leader)
    stage.run(1.0)
    stage.unplug(*stage.nodes)
    acknowledged = stage.submit_each(leader, "kept", 40, payload=PAYLOAD)
    stage.wait(lambda: not engine(leader).is_leader, within=3.0)
    again = 0

    def count_again(_source: str, target: str, kind: str, content: dict[str, list]) -> bool:
        nonlocal again
        if target == follower.name and kind == "append_entries" and content["entries"]:
            again += content["entries"][-1][1] <= engine(follower).log.last_index
        return True

    stage.gate = count_again
    ends = _ends_since_all_acknowledged(stage, follower, acknowledged)
    stage.plug(leader, follower)
    stage.wait(lambda: bool(ends), within=10.0)
    stage.happens(lambda: ends[-1] < ends[0], within=1.0)  # The worst moment to lose the leader.
    leader.kill()
    stage.gate = stage.on_turn = None
    stage.plug(follower, laggard)
    successor = stage.wait_leader([follower, laggard])

    assert again >= 5
    assert all(later >= earlier for earlier, later in pairwise(ends))
    assert stage.has(successor, acknowledged)
    stage.plug(leader, follower, laggard)
    stage.verify()


@pytest.mark.parametrize(
    ("batch", "latency"),
    [
        pytest.param({"BATCH_BYTES": SMALL_BATCH_BYTES}, 0.03, id="small batches"),
        pytest.param({"BATCH_ENTRIES": 1}, 0.001, id="single entries"),
    ],
)
def test_what_was_in_flight_on_a_broken_link_is_sent_again_and_nothing_is_lost(
    make_stage, monkeypatch, batch, latency
):
    """D2. A connection is reset with many entries in flight. Then the leader dies."""
    for name, value in batch.items():
        monkeypatch.setattr(replicating_module, name, value)
    monkeypatch.setattr(Timing, "of", lambda _election_seconds: Timing(heartbeat=0.05))
    for seed in range(5):
        stage = make_stage(seed, latency=(latency, latency * 1.5))
        leader = stage.form()
        follower, laggard = stage.others(leader)
        stage.run(1.0)
        stage.cut_off(laggard)
        every = latency / 20
        fates = stage.submit_each(leader, "first", 20, payload=PAYLOAD, every=every)
        stage.do("reset", leader.name, follower.name)
        fates += stage.submit_each(leader, "then", 40, payload=PAYLOAD, every=every)
        ends = _ends_since_all_acknowledged(stage, follower, fates)
        stage.wait(lambda ends=ends: bool(ends), within=5.0)
        # If the follower's log shrinks, that is the worst moment to lose the leader.
        stage.happens(lambda ends=ends: ends[-1] < ends[0], within=0.3)
        leader.kill()
        stage.on_turn = None
        stage.plug(laggard, follower)
        successor = stage.wait_leader([laggard, follower])

        assert all(fate.is_acknowledged for fate in fates)
        assert stage.has(successor, fates)
        stage.plug(laggard, leader)
        stage.verify()


@pytest.mark.parametrize("entries", [50, 200, pytest.param(800, marks=pytest.mark.long)])
def test_divergent_entries_rejoin_within_two_seconds(stage, entries):
    """D11. An isolated leader and its successor each append the same number of entries."""
    leader = stage.form()
    stage.run(0.5)
    stage.isolate(leader)
    commands = 2 * entries  # Those that arrive during a write share an entry.
    every = 0.7 / commands
    stage.submit_each(leader, "lost", commands, every=every)
    successor = stage.wait_leader(stage.others(leader))
    stage.submit_each(successor, "kept", commands, every=every)
    stage.run(2.0)
    assert engine(leader).log.last_index - engine(leader).commit_index >= entries
    stage.do("heal")

    took = stage.wait(
        lambda: (
            engine(leader).log.last_index == engine(successor).log.last_index
            and engine(leader).log[-1][2] == engine(successor).log[-1][2]
        ),
        within=200.0,
    )

    assert took < 2.0
    stage.verify()


def _ends_since_all_acknowledged(
    stage: Stage, follower: SimulatedNode, fates: list[Fate]
) -> list[int]:
    """Record the end of the follower's log at each tick, once all *fates* are acknowledged."""
    ends: list[int] = []

    def note(node: SimulatedNode) -> None:
        if node is follower and all(fate.is_acknowledged for fate in fates):
            ends.append(engine(follower).log.last_index)

    stage.on_turn = note
    return ends
