"""Votes and terms, while nodes restart or hear only some of the others."""

import pytest

from quorate.base.errors import OutcomeUnknown
from quorate.chaos.simulation.hosts.clock import READ_SECONDS
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.raft.interfaces import Timing
from tests.chaos.simulation.stage import Stage, engine


@pytest.mark.parametrize(
    "how",
    [
        "cut_power",
        pytest.param("kill", marks=pytest.mark.long),
    ],
)
def test_a_voter_that_restarts_remembers_its_vote(make_stage, how):
    """D14. A voter restarts and then connects to the node that it did not vote for."""
    for seed in range(8):
        stage = make_stage(seed)
        stage.form()
        for node in stage.nodes:
            stage.do(how, node.name)
        one, other, third = stage.nodes
        stage.cut_off(third)
        for node in stage.nodes:
            node.start()
        stage.gate = lambda _source, _target, kind, _content: kind != "append_entries"
        stage.wait(lambda one=one, other=other: _leads(one) or _leads(other), within=8.0)
        winner, voter = (one, other) if _leads(one) else (other, one)
        term = engine(winner).term  # The voter knows this term only from its vote.
        stage.unplug(winner, voter)
        stage.do(how, voter.name)
        voter.start()
        stage.gate = None
        stage.plug(voter, third)
        successor = stage.wait_leader([voter, third])

        assert engine(successor).term > term
        stage.plug(winner, voter)
        stage.plug(winner, third)
        stage.verify()  # Checks, among others, that each term had one leader.


def test_a_leader_without_a_majority_stops_in_time(stage):
    """A leader is isolated without any connection being closed."""
    leader = stage.form()
    stage.submit(leader, "before")
    stage.run(0.5)
    stage.isolate(leader)
    stale = stage.submit(leader, "stale", timeout_seconds=5.0)
    since = stage.world.now

    succeeded = stage.wait(lambda: len(stage.leaders()) == 2, within=3.0)
    stepped_down = stage.wait(lambda: not engine(leader).is_leader, within=3.0, since=since)

    assert succeeded < 1.2
    assert stepped_down < 1.2
    stage.wait(lambda: stale.is_ended, within=6.0)
    assert stale.ended_at - since < 5.2
    assert isinstance(stale.error, OutcomeUnknown)
    stage.verify()


def test_a_leader_that_is_deaf_is_succeeded_in_time(stage):
    """The leader can send but not receive."""
    leader = stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    stage.do("deafen", leader.name)
    changes = _changes_of_leader(stage)

    took = stage.wait(
        lambda: any(engine(other).is_leader for other in stage.others(leader)), within=60.0
    )
    stage.run(30.0)

    assert took < 2.5
    assert len(changes) <= 3  # First the old leader, then no leader, then the new leader.
    assert stage.newest_term() == term + 1
    stage.verify()


def test_a_follower_that_is_deaf_to_its_leader_deposes_nobody(stage):
    """One follower does not hear the leader, but hears all other nodes."""
    leader = stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    stage.do("cut", leader.name, stage.others(leader)[0].name)
    changes = _changes_of_leader(stage)

    stage.run(30.0)

    assert len(changes) == 1
    assert stage.newest_term() == term
    stage.verify()


def test_a_ring_of_one_way_cuts_inflates_no_term(stage):
    """D12. Each node can send to one neighbour only, and receive only from the other."""
    stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    stage.do("ring")

    stage.run(60.0)

    assert stage.newest_term() - term <= 1
    stage.verify()


def test_a_node_in_silent_isolation_inflates_no_term_and_deposes_nobody(stage):
    """A follower is isolated for 20 s, with its connections open, and returns."""
    leader = stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    stage.isolate(stage.others(leader)[0])
    changes = _changes_of_leader(stage)

    stage.run(20.0)
    stage.do("heal")
    stage.run(10.0)

    assert len(changes) == 1
    assert stage.newest_term() == term
    stage.verify()


def test_a_deadline_between_two_looks_at_the_clock_raises_no_term(stage):
    """The election deadline passes between Quorate's reading of the clock and pysyncobj's own.

    pysyncobj 0.3.17 has no pre-vote: it would raise its term, and count votes of an earlier
    election together with the new ones.
    """
    leader = stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    follower = engine(stage.others(leader)[0])
    mind = follower._check_election_timeout
    passed = 0

    def mind_just_before() -> None:
        nonlocal passed
        passed += 1
        follower.set_election_deadline(stage.world.now + 1.5 * READ_SECONDS)
        mind()

    follower._check_election_timeout = mind_just_before
    stage.run(1.0)
    del follower._check_election_timeout

    assert passed > 10
    assert stage.newest_term() == term
    assert engine(leader).is_leader
    stage.verify()


def test_a_stale_leader_hears_of_the_newer_term_from_whoever_it_reaches(stage, monkeypatch):
    """D12. A deposed leader gets messages from a follower, but not from the new leader.

    With pysyncobj's default leader fallback of 30 s, the old leader steps down early only if the
    follower rejects its outdated term. pysyncobj 0.3.17 silently drops messages of an old term
    instead.
    """
    monkeypatch.setattr(Timing, "of", lambda _election_seconds: Timing(leader_fallback=30.0))
    leader = stage.form()
    stage.run(1.0)
    stage.isolate(leader)
    successor = stage.wait_leader(stage.others(leader))
    follower = next(node for node in stage.others(leader) if node is not successor)
    stage.do("heal")
    stage.do("cut", successor.name, leader.name)
    assert engine(leader).is_leader

    took = stage.wait(lambda: not engine(leader).is_leader, within=40.0)

    assert took < 1.0
    assert engine(leader).term == engine(follower).term == engine(successor).term
    stage.verify()


def test_a_leader_may_pause_for_less_than_a_long_election_timeout(make_stage, monkeypatch):
    slow = Timing.of(5.0)
    monkeypatch.setattr(Timing, "of", lambda _election_seconds: slow)
    stage = make_stage(0)
    leader = stage.form()
    before = stage.leaders()

    stage.do("pause", leader.name, 3.5)
    stage.run(6.0)

    assert stage.leaders() == before


def _leads(node: SimulatedNode) -> bool:
    return node.replica is not None and engine(node).is_leader


def _changes_of_leader(stage: Stage) -> list[list[tuple[str, int]]]:
    """Record the leaders from now on, with one item for each change."""
    changes = [stage.leaders()]

    def note(_node: object) -> None:
        now = stage.leaders()
        if now != changes[-1]:
            changes.append(now)

    stage.on_turn = note
    return changes
