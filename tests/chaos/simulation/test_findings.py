"""Faults found in an audit of pysyncobj 0.3.17, each as a scenario that Quorate must survive.

R numbers are the audit's, D numbers those of raft.md. Each docstring also says what the
unmodified library does in the same scenario. Every scenario ends with `Stage.verify`: no
acknowledged write is lost or applied twice, every proposal has ended, each term has one leader, and
all nodes agree.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise

import msgpack
import pytest

from quorate.chaos.simulation.hosts.clock import READ_SECONDS
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster import crash_points
from quorate.cluster.errors import (
    ChangeRefused,
    NoQuorum,
    NotCommitted,
    OutcomeUnknown,
    StorageDamaged,
)
from quorate.cluster.raft import log_replication as replicating_module
from quorate.cluster.raft.interfaces import Timing
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.new_task import NewTask
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from tests.chaos.simulation.findings_stage import Fate, Stage, engine

MakeStage = Callable[..., Stage]

PAYLOAD = b"." * 300
SMALL_BATCH_BYTES = 2_000  # The size of six payloads: a long log needs many messages.


@pytest.fixture
def make_stage() -> Iterator[MakeStage]:
    """A factory for simulated clusters. Their processes are stopped after the test."""
    made: list[Stage] = []

    def make(seed: int = 1, **options: object) -> Stage:
        made.append(Stage(seed, **options))
        return made[-1]

    yield make
    for stage in made:
        stage.close()


@pytest.fixture
def stage(make_stage: MakeStage) -> Stage:
    """Three nodes."""
    return make_stage()


# Snapshots.


def test_snapshot_chunks_do_not_move_the_commit_index(stage):
    """R1 (D1). An isolated leader with an uncommitted tail receives a snapshot in chunks.

    pysyncobj 0.3.17: the first chunk commits that tail; all 5 lost commands are reported as
    SUCCESS.
    """
    leader = stage.form()
    stage.submit_each(leader, "base", 5)
    stage.run(1.0)
    stage.cut_off(leader)
    lost = stage.submit_each(leader, "lost", 5)
    stage.run(0.2)
    committed = engine(leader).commit_index
    successor = stage.wait_leader(stage.others(leader))
    stage.submit_each(successor, "new", 50)
    stage.run(1.0)
    stage.take_snapshot(successor)
    seen: list[int] = []

    def watch(_source: str, target: str, kind: str, _content: object) -> bool:
        if kind == "frame" and target == leader.name:
            seen.append(engine(leader).commit_index)
        return True

    stage.gate = watch
    stage.do("heal")
    stage.wait(lambda: engine(leader).applied_index > committed, within=5.0)

    assert len(seen) >= 2
    assert set(seen) == {committed}
    stage.verify()
    assert all(isinstance(fate.error, OutcomeUnknown) for fate in lost)
    assert not stage.committed().keys() & {fate.tag for fate in lost}


def test_a_proposal_behind_an_installed_snapshot_ends(stage):
    """R5 (D9). A follower receives its own command only as part of a snapshot.

    pysyncobj 0.3.17: the command is applied, but its callback has not fired after 60 s.
    """
    leader = stage.form()
    follower, _ = stage.others(leader)
    stage.gate = lambda _source, target, kind, content: (
        kind != "append_entries" or target != follower.name or not content["entries"]
    )
    forwarded = stage.submit(follower, "forwarded")
    stage.run(0.3)
    stage.submit_each(leader, "later", 20)
    stage.run(0.5)
    stage.take_snapshot(leader)
    assert not forwarded.is_ended
    stage.gate = None

    stage.wait(lambda: stage.has(follower, [forwarded]), within=2.0)

    stage.wait(lambda: forwarded.is_ended, within=0.1)
    assert isinstance(forwarded.error, OutcomeUnknown)
    stage.verify()
    assert stage.committed()["forwarded"] == 1


def test_a_snapshot_newer_than_the_beginning_of_the_log_keeps_the_tail(stage):
    """R9 (D4). A node dies after it has renamed its snapshot and before it compacts its log.

    pysyncobj 0.3.17: the restart drops the journal's tail, and 32 entries become 12. If the leader
    is lost as well, 0 of 20 acknowledged commands survive.
    """
    leader = stage.form()
    follower, laggard = stage.others(leader)
    stage.cut_off(laggard)
    stage.submit_each(leader, "before", 10)
    stage.run(1.0)
    follower.host.disk.sync_seconds = (0.02, 0.02)  # So that the snapshot takes some time.
    with _armed("snapshot.taken", follower.kill):
        stage.call(follower, _take_snapshot)
        acknowledged = stage.submit_each(leader, "during", 20, every=0.0005)
        stage.wait(lambda: all(fate.is_acknowledged for fate in acknowledged), within=2.0)
        stage.wait(lambda: not follower.is_up, within=2.0)
    follower.host.disk.sync_seconds = (0.0003, 0.001)
    stage.unplug(leader, follower)
    leader.kill()
    snapshots = [name for name in follower.host.disk.files if name.endswith(".snapshot")]
    assert len(snapshots) == 1
    follower.start()
    stage.run(0.01)

    assert int(snapshots[0].split("-")[0]) < engine(follower).log.last_index
    stage.plug(follower, laggard)
    successor = stage.wait_leader([follower, laggard])
    stage.wait(lambda: stage.has(successor, acknowledged), within=1.0)
    stage.verify()


@pytest.mark.slow
@pytest.mark.parametrize("harm", ["emptied", "missing", "flipped"])
def test_a_damaged_snapshot_stops_the_node_and_is_named(make_stage, harm):
    """R12 (D6). A node's snapshot is unreadable, and its log alone cannot rebuild the state.

    pysyncobj 0.3.17: the error is ignored; the node leads with an empty state, and its commands
    hang for 30 s.
    """
    stage = make_stage(segment_bytes=500)
    leader = stage.form()
    acknowledged = stage.submit_each(leader, "kept", 100)
    stage.run(1.0)
    for node in stage.nodes:
        stage.take_snapshot(node)
    stage.submit_each(leader, "after", 10)
    stage.run(0.5)
    follower = stage.others(leader)[0]
    follower.kill()
    files = follower.host.disk.files
    name = next(name for name in files if name.endswith(".snapshot"))
    match harm:
        case "emptied":
            del files[name].content[:]
        case "missing":
            del files[name]
        case "flipped":
            files[name].content[len(files[name].content) // 2] ^= 1
    stage.may_fail.add(follower.name)

    follower.start()
    stage.run(0.5)

    assert not follower.is_up
    assert isinstance(stage.failures[follower.name], StorageDamaged)
    named = name if harm != "missing" else "a snapshot is missing"
    assert named in str(stage.failures[follower.name])
    stage.submit_each(leader, "meanwhile", 5)
    follower.renew()  # Apply the repair that the error message recommends.
    stage.verify()
    assert stage.has(follower, acknowledged)


# Truncation.


@pytest.mark.slow
def test_entries_sent_again_truncate_nothing(make_stage, monkeypatch):
    """R2 (D2). Two rejections make the leader send the same entries twice. Then the leader dies.

    pysyncobj 0.3.17: the follower's log shrinks from 42 entries to 9 after all 40 commands were
    acknowledged; 7 survive.
    """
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("batch", "latency"),
    [
        pytest.param({"BATCH_BYTES": SMALL_BATCH_BYTES}, 0.03, id="R2b"),
        pytest.param({"BATCH_ENTRIES": 1}, 0.001, id="R2c"),
    ],
)
def test_what_was_in_flight_on_a_broken_link_is_sent_again_and_nothing_is_lost(
    make_stage, monkeypatch, batch, latency
):
    """R2b, R2c (D2). A connection is reset with many entries in flight. Then the leader dies.

    The test manipulates no internal state. With pysyncobj 0.3.17, R2b fails in the tenth of 30
    seeds, where only 21 of 40 acknowledged commands survive. R2c, which sends the entries one by
    one within 1 ms, fails in none of 30 seeds.
    """
    for name, value in batch.items():
        monkeypatch.setattr(replicating_module, name, value)
    _time(monkeypatch, heartbeat=0.05)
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


@pytest.mark.slow
@pytest.mark.parametrize("entries", [50, 200, pytest.param(800, marks=pytest.mark.integration)])
def test_divergent_entries_rejoin_within_two_seconds(stage, entries):
    """R21 (D11). An isolated leader and its successor each append the same number of entries.

    pysyncobj 0.3.17 goes back one entry per heartbeat: 5.2 s for 50 entries, 20.3 s for 200, 80.6 s
    for 800.
    """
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


# Votes and terms.


@pytest.mark.slow
@pytest.mark.parametrize(
    "how",
    [
        pytest.param("cut_power", id="R3"),
        pytest.param("kill", id="R3b", marks=pytest.mark.integration),
    ],
)
def test_a_voter_that_restarts_remembers_its_vote(make_stage, how):
    """R3, R3b (D14). A voter restarts and then connects to the node that it did not vote for.

    With an in-memory journal, pysyncobj 0.3.17 elects two leaders in term 1. With a journal file
    that survives the restart, this did not happen in 60 runs.
    """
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
    """R16. A leader is isolated without any connection being closed.

    With pysyncobj 0.3.17, the leader steps down after 30.0 s, and there are two leaders for 29.4 s.
    The callback of a command submitted to the old leader fires only at 90 s, after the network is
    repaired.
    """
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


@pytest.mark.slow
def test_a_leader_that_is_deaf_is_succeeded_in_time(stage):
    """R17. The leader can send but not receive.

    pysyncobj 0.3.17: a new leader after 30.5 s; after 1.1 s with a leaderFallbackTimeout of 0.6.
    """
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


@pytest.mark.slow
def test_a_follower_that_is_deaf_to_its_leader_deposes_nobody(stage):
    """R17. One follower does not hear the leader, but hears all other nodes.

    pysyncobj 0.3.17: that follower deposes the leader after 0.66 s.
    """
    leader = stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    stage.do("cut", leader.name, stage.others(leader)[0].name)
    changes = _changes_of_leader(stage)

    stage.run(30.0)

    assert len(changes) == 1
    assert stage.newest_term() == term
    stage.verify()


@pytest.mark.slow
def test_a_ring_of_one_way_cuts_inflates_no_term(stage):
    """R17 (D12). Each node can send to one neighbour only, and receive only from the other.

    pysyncobj 0.3.17: the term rises from 1 to 116 in 60 s.
    """
    stage.form()
    stage.run(1.0)
    term = stage.newest_term()
    stage.do("ring")

    stage.run(60.0)

    assert stage.newest_term() - term <= 1
    stage.verify()


@pytest.mark.slow
def test_a_node_in_silent_isolation_inflates_no_term_and_deposes_nobody(stage):
    """R17. A follower is isolated for 20 s, with its connections open, and returns.

    pysyncobj 0.3.17: its term rises from 1 to 34 meanwhile, and it deposes the healthy leader 0.45
    s after the heal.
    """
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
    """R17. The election deadline passes between Quorate's reading of the clock and pysyncobj's own.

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
    """R17 (D12). A deposed leader gets messages from a follower, but not from the new leader.

    With pysyncobj's default leader fallback of 30 s, the old leader steps down early only if the
    follower rejects its outdated term. pysyncobj 0.3.17 silently drops messages of an old term
    instead.
    """
    _time(monkeypatch, leader_fallback=30.0)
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


# Proposals.


@pytest.mark.slow
def test_a_forwarded_command_ends_whatever_happens_to_the_link(stage):
    """R4 (D8). The link breaks with a command in flight, returns after 0.1 s, then fails forever.

    pysyncobj 0.3.17: none of the three callbacks has fired after 120 s, and the isolated follower
    still reports its leader.
    """
    leader = stage.form()
    follower, _ = stage.others(leader)
    # Drop the forwarded command in flight.
    stage.gate = lambda _source, _target, kind, _content: kind != "propose"
    in_flight = stage.submit(follower, "in-flight", timeout_seconds=5.0)
    stage.run(0.005)
    stage.gate = None
    stage.do("reset", leader.name, follower.name)  # Then break the connection.
    stage.run(0.5)
    stage.unplug(leader, follower)
    stage.run(0.01)
    down = stage.submit(follower, "down", timeout_seconds=5.0)
    stage.run(0.1)
    stage.plug(leader, follower)
    stage.wait(lambda: in_flight.is_ended and down.is_ended, within=1.0)
    stage.cut_off(follower)
    stage.run(10.0)
    status = follower.replica.status()
    asked_at = stage.world.now
    isolated = stage.submit(follower, "isolated", timeout_seconds=5.0)
    stage.wait(lambda: isolated.is_ended, within=10.0)

    assert in_flight.is_acknowledged
    assert down.is_acknowledged
    assert isinstance(isolated.error, NoQuorum)
    assert isolated.ended_at - asked_at < 5.2
    assert status.leader is None
    assert not status.has_quorum
    stage.verify()


def test_a_callers_bug_does_not_apply_an_entry_twice(stage):
    """R6 (D7). A callback that is notified of a commit raises an exception.

    pysyncobj 0.3.17: the leader applies the entry again, and its state differs from the followers'.
    """
    stage.may_go_wrong = True
    leader = stage.form()

    async def careless(replica: Replica) -> None:
        future = asyncio.ensure_future(replica.propose(Submit((_task("careless"),))))
        future.add_done_callback(_raise_a_bug)
        await future
        raise RuntimeError("a bug of the caller's")

    stage.call(leader, careless)
    stage.run(1.0)
    after = stage.submit(leader, "after")
    stage.run(0.5)
    for node in stage.nodes:
        node.process.sweep_tasks()

    assert [str(error) for error in stage.went_wrong_with].count("a bug of the caller's") == 1
    assert "a bug of a callback's" in [str(error) for error in stage.went_wrong_with]
    assert after.is_acknowledged
    assert stage.committed()["careless"] == 1
    stage.fates.pop(0)  # Skip this call in `verify`: it raised an exception and got no answer.
    stage.verify()


def test_a_watchers_bug_stops_its_node_and_does_not_apply_an_entry_twice(stage):
    """R6 (D7). A bug in an observer of applied entries: the entry must not be applied again.

    pysyncobj 0.3.17: the leader applies it twice and continues.
    """
    leader = stage.form()
    stage.may_fail.add(leader.name)
    applied: list[int] = []
    machine = leader.replica.machine
    apply_entry = machine.apply_entry

    def note(*given: object, index: int, **named: object) -> object:
        applied.append(index)
        return apply_entry(*given, index=index, **named)

    machine.apply_entry = note
    leader.replica.watch().wake = _raise_a_bug
    watched = stage.submit(leader, "watched")
    stage.wait(lambda: not leader.is_up, within=1.0)
    successor = stage.wait_leader(stage.others(leader))
    after = stage.submit(successor, "after")
    stage.run(0.5)

    assert str(stage.failures[leader.name]) == "a bug of a callback's"
    assert len(applied) == len(set(applied)) == 1
    assert watched.is_ended
    assert after.is_acknowledged
    stage.verify()
    assert stage.committed()["watched"] == 1


def test_a_bad_command_is_refused_and_those_after_it_go_on(stage):
    """R7 (D7). An invalid command is refused, and the next one is applied.

    pysyncobj 0.3.17: an exception in apply blocks all three nodes for ever; the next command has no
    answer after 30 s, and each node has raised some 3,000 exceptions.
    """
    leader = stage.form()
    for node in stage.nodes:
        bad = stage.call(node, lambda replica: replica.propose(Complete("unknown", 7, b"")))
        after = stage.submit(node, f"after-{node.name}")
        stage.wait(lambda bad=bad, after=after: bad.is_ended and after.is_ended, within=1.0)

        assert bad.value.reply.refusal is Refusal.TASK_UNKNOWN
        assert after.is_acknowledged
    assert engine(leader).is_leader
    stage.verify()


def test_a_bug_in_apply_halts_only_the_node_that_has_it(stage):
    """R7 (D7). Applying an entry raises an exception on one node, which must say so, and heal.

    pysyncobj 0.3.17: the node keeps running but never applies anything again.
    """
    leader = stage.form()
    follower, _ = stage.others(leader)
    stage.judge.corrupted.since[follower.name] = stage.world.now
    follower.corruption = "raise"

    told = stage.submit(follower, "poison")
    through_leader = stage.submit(leader, "after")
    stage.wait(lambda: follower.replica.is_out, within=1.0)
    assert "AttributeError" in follower.replica.trouble.message
    stage.wait(lambda: not follower.replica.is_out, within=3.0)

    assert told.is_ended
    assert through_leader.is_acknowledged
    stage.verify()


def test_what_is_no_command_never_reaches_the_log(stage):
    """R7 (D7). A member forwards garbage, or a command that only a newer version knows.

    If such a command reached the log, every node would crash on it at every start.
    """
    leader = stage.form()
    follower, _ = stage.others(leader)
    for packed in (b"\xc1garbage", msgpack.packb([200, "new"])):
        handed = ["propose", engine(leader).term, "someone", 1, [packed]]
        follower.replica._parts.driver.tell(leader.name, handed)
        stage.run(0.5)
        after = stage.submit(follower, f"after-{len(packed)}")
        stage.wait(lambda after=after: after.is_ended, within=2.0)

        assert after.is_acknowledged
        assert engine(leader).is_leader
    stage.verify()


def test_a_poisonous_command_halts_all_nodes_and_wedges_none(stage, monkeypatch):
    """R7 (D7). A command raises an exception on every node: no node may continue without it.

    Once the bug is fixed, the nodes execute that command, and continue with the next one.
    """
    leader = stage.form()
    kept = stage.submit(leader, "kept")
    stage.run(0.5)
    stage.judge.corrupted.since = {node.name: stage.world.now for node in stage.nodes}
    with monkeypatch.context() as patch:
        patch.setitem(COMMANDS, Submit, COMMANDS[Submit]._replace(handler=_raise_a_bug))
        poison = stage.submit(leader, "poison", timeout_seconds=5.0)
        stage.wait(lambda: all(node.replica.is_out for node in stage.nodes), within=5.0)
        stage.run(0.1)
        for node in stage.nodes:
            node.kill()
    assert poison.is_ended
    assert not poison.is_acknowledged

    stage.judge.corrupted.since.clear()
    for node in stage.nodes:
        node.start()
    leader = stage.wait_leader(stage.nodes)
    after = stage.submit(leader, "after")
    stage.wait(lambda: after.is_ended, within=1.0)

    assert after.is_acknowledged
    assert stage.has(leader, [kept])
    stage.verify()


@pytest.mark.slow
def test_an_answer_to_an_earlier_request_reaches_no_later_one_after_a_restart(make_stage):
    """R18 (D10). A follower restarts while the paused leader still has its old command.

    pysyncobj 0.3.17: the new command, which never reached any node, is reported as SUCCESS with the
    result of the old one.
    """
    committed_old = 0
    for seed in range(6):
        stage = make_stage(seed)
        leader = stage.form()
        follower, _ = stage.others(leader)
        stage.run(0.5)
        old = stage.submit(follower, "old")
        stage.run(0.0001)
        stage.do("pause", leader.name, 0.2)
        stage.run(0.02)
        stage.do("kill", follower.name)
        follower.start()
        stage.run(0.02)
        stage.gate = lambda _source, _target, kind, content: (
            kind != "propose" or b"new" not in content[-1][0]
        )
        new = stage.submit(follower, "new", timeout_seconds=3.0)
        stage.wait(lambda new=new: new.is_ended, within=4.0)

        assert old.is_broken
        assert isinstance(new.error, OutcomeUnknown | NotCommitted)
        assert stage.committed()["new"] == 0
        committed_old += stage.committed()["old"]
        stage.verify()
    # The test proves nothing unless the old command was committed in at least one run.
    assert committed_old


@pytest.mark.parametrize("reached", ["another follower", "nobody"])
def test_a_forwarded_command_whose_leader_died_is_told_its_true_end(stage, reached):
    """R20 (D8). The leader accepts a forwarded command and dies before it replies to the follower.

    pysyncobj 0.3.17: reports LEADER_CHANGED, although the command was applied.
    """
    leader = stage.form()
    follower, other = stage.others(leader)
    stage.run(0.5)
    spared = {follower.name} if reached == "another follower" else {follower.name, other.name}
    stage.gate = lambda _source, target, kind, content: (
        kind != "append_entries" or target not in spared or not content["entries"]
    )
    ambiguous = stage.submit(follower, "ambiguous")
    stage.run(0.1)
    assert not ambiguous.is_ended
    leader.kill()
    stage.gate = None

    stage.wait(lambda: ambiguous.is_ended, within=5.0)

    assert ambiguous.is_acknowledged
    assert stage.has(follower, [ambiguous])
    stage.verify()
    assert stage.committed()["ambiguous"] == 1


# Members and disks.


@pytest.mark.slow
def test_members_change_one_at_a_time(make_stage):
    """R8 (D3). A leader in the minority of a partition is asked to remove the majority's nodes.

    pysyncobj 0.3.17: three times SUCCESS; then there are two leaders, each with its own majority,
    and writes are committed on both sides.
    """
    stage = make_stage(nodes=5)
    leader = stage.form()
    stage.run(0.5)
    near, *far = stage.others(leader)
    for node in far:
        stage.unplug(leader, node)
        stage.unplug(near, node)
    removals = [
        stage.call(
            leader, lambda replica, node=node: replica.remove_member(node.name, timeout_seconds=5)
        )
        for node in far
    ]
    stage.run(3.0)
    here = stage.submit(near, "here", timeout_seconds=2.0)
    there = stage.submit(far[0], "there", timeout_seconds=2.0)
    stage.wait(lambda: all(fate.is_ended for fate in stage.fates), within=6.0)

    assert not any(fate.is_acknowledged for fate in removals)
    assert [type(fate.error) for fate in removals[1:]] == [ChangeRefused, ChangeRefused]
    assert isinstance(here.error, NotCommitted | OutcomeUnknown)
    assert there.is_acknowledged
    assert {name for name, _ in stage.leaders()} <= {node.name for node in far}
    stage.plug(*stage.nodes)
    stage.verify()
    assert len(engine(leader).configuration.members) == 5


def test_a_change_of_members_that_may_have_happened_is_told_so(stage):
    """R8. A leader appends a removal, is isolated and steps down: it may still be committed."""
    leader = stage.form()
    away = stage.others(leader)[0]
    stage.cut_off(leader)
    removal = stage.call(
        leader, lambda replica: replica.remove_member(away.name, timeout_seconds=3)
    )
    stage.wait(lambda: removal.is_ended, within=4.0)

    assert engine(leader).is_changing
    assert isinstance(removal.error, OutcomeUnknown)


def test_a_change_asked_of_a_follower_is_no_surer_than_its_leader(stage):
    """A follower forwards a removal; its leader is deposed meanwhile and reports that."""
    leader = stage.form()
    asked, away = stage.others(leader)
    stage.gate = lambda source, _target, kind, _content: (
        source != leader.name or kind not in ("append_entries", "heartbeat")
    )
    removal = stage.call(
        asked, lambda replica: replica.remove_member(away.name, timeout_seconds=10)
    )
    stage.wait(lambda: removal.is_ended, within=9.0)

    assert isinstance(removal.error, OutcomeUnknown)
    assert "before the change was committed" in str(removal.error)
    stage.verify()


@pytest.mark.slow
def test_no_commit_index_is_trusted_beyond_the_log(make_stage):
    """R11 (D5). All nodes lose power after a batch of entries is written but before it is synced.

    pysyncobj 0.3.17: its commit index is 12 after the restart, but its log ends at 7; the isolated
    leader reports SUCCESS for a command that no other node has.
    """
    for milliseconds in (10, 30, 60, 90, 120):
        stage = make_stage(milliseconds)
        leader = stage.form()
        kept = stage.submit_each(leader, "kept", 10)
        stage.run(1.0)
        for node in stage.nodes:
            node.host.disk.sync_seconds = (0.05, 0.05)
        stage.submit_each(leader, "torn", 5, every=0.001)
        stage.run(milliseconds / 1000)
        for node in stage.nodes:
            stage.do("cut_power", node.name)
            node.host.disk.sync_seconds = (0.0003, 0.001)
        for node in stage.nodes:
            node.start()
        stage.run(0.01)
        assert all(engine(node).commit_index <= engine(node).log.last_index for node in stage.nodes)
        leader = stage.wait_leader(stage.nodes)
        stage.isolate(leader)
        alone = stage.submit(leader, "alone", timeout_seconds=2.0)
        stage.wait(lambda alone=alone: alone.is_ended, within=3.0)

        assert isinstance(alone.error, OutcomeUnknown)
        assert stage.has(leader, kept)
        stage.verify()


@pytest.mark.slow
def test_a_wiped_disk_neither_votes_nor_counts(stage):
    """An isolated node and a node with a wiped disk are not a majority of three.

    pysyncobj 0.3.17: they elect a leader, and 20 acknowledged writes are lost although the disks of
    a majority were intact.
    """
    leader = stage.form()
    wiped, absent = stage.others(leader)
    stage.cut_off(absent)
    acknowledged = stage.submit_each(leader, "kept", 20)
    stage.wait(lambda: all(fate.is_acknowledged for fate in acknowledged), within=1.0)
    stage.unplug(leader, wiped)
    stage.do("wipe", wiped.name)
    wiped.start()
    stage.run(0.1)
    stage.plug(wiped, absent)

    assert not stage.happens(
        lambda: engine(wiped).is_leader or engine(absent).is_leader, within=10.0
    )
    stage.plug(*stage.nodes)
    leader = stage.wait_leader(stage.nodes)
    assert stage.has(leader, acknowledged)
    stage.verify()
    # The wiped node becomes a member again once it has caught up.
    stage.wait(lambda: engine(wiped).is_member, within=5.0)


def test_a_change_that_may_be_undone_is_not_taken_for_done(stage):
    """A repeated request for a change succeeds only once the change is certain to stay."""
    leader = stage.form()
    removed, _ = others = stage.others(leader)
    stage.cut_off(leader)
    asked = []
    for _ in range(2):
        asked.append(stage.call(leader, lambda replica: _remove(replica, removed.name)))
        stage.wait(lambda: asked[-1].is_ended, within=0.5)

    assert all(isinstance(fate.error, OutcomeUnknown) for fate in asked)
    stage.wait_leader(others)
    stage.verify()
    assert removed.name in stage.cluster.members


async def _remove(replica: Replica, name: str) -> None:
    await replica.remove_member(name, timeout_seconds=0.2)


async def _take_snapshot(replica: Replica) -> None:
    await replica._snapshots.take()


def _leads(node: SimulatedNode) -> bool:
    return node.replica is not None and engine(node).is_leader


def _raise_a_bug(*_given: object, **_named: object) -> None:
    raise RuntimeError("a bug of a callback's")


def test_a_leader_may_pause_for_less_than_a_long_election_timeout(make_stage, monkeypatch):
    slow = Timing.of(5.0)
    monkeypatch.setattr(Timing, "of", lambda _election_seconds: slow)
    stage = make_stage(0)
    leader = stage.form()
    before = stage.leaders()

    stage.do("pause", leader.name, 3.5)
    stage.run(6.0)

    assert stage.leaders() == before


def _task(task_id: str) -> NewTask:
    return NewTask.of(task_id, "echo", b"", "text/plain", submitted_by=task_id)


def _changes_of_leader(stage: Stage) -> list[list[tuple[str, int]]]:
    """Record the leaders from now on, with one item for each change."""
    changes = [stage.leaders()]

    def note(_node: object) -> None:
        now = stage.leaders()
        if now != changes[-1]:
            changes.append(now)

    stage.on_turn = note
    return changes


def _time(monkeypatch, **changes):
    """Use the default timing on every node, except for *changes*."""
    monkeypatch.setattr(Timing, "of", lambda _election_seconds: Timing(**changes))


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


@contextmanager
def _armed(point: str, do: Callable[[], None]) -> Iterator[None]:
    """Call *do* whenever the crash point *point* is passed."""
    crash_points.arm(lambda name: do() if name == point else None)
    try:
        yield
    finally:
        crash_points.arm(None)
