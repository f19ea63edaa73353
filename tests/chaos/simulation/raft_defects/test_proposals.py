"""Each proposal ends with its true outcome, and is applied once at most.

Stock pysyncobj applies an entry twice if a callback raises, and hangs on an entry that raises. It
may also leave a forwarded command without an answer, or give it the answer to another one.
"""

import asyncio

import msgpack
import pytest

from quorate.base.errors import NoQuorum, NotCommitted, OutcomeUnknown
from quorate.base.values.new_task import NewTask
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from tests.chaos.simulation.stage import engine


def test_a_forwarded_command_ends_whatever_happens_to_the_link(stage):
    """The link breaks with a command in flight, returns after 0.1 s, then fails forever."""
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
    """A callback that is notified of a commit raises an exception."""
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
    """A bug in an observer of applied entries: the entry must not be applied again."""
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
    """An invalid command is refused, and the next one is applied."""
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
    """Applying an entry raises an exception on one node, which must say so, and heal."""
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
    """A member forwards garbage, or a command that only a newer version knows.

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
    """A command raises an exception on every node: no node may continue without it.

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


def test_an_answer_to_an_earlier_request_reaches_no_later_one_after_a_restart(make_stage):
    """A follower restarts while the paused leader still has its old command."""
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
    """The leader accepts a forwarded command and dies before it replies to the follower."""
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


def _raise_a_bug(*_given: object, **_named: object) -> None:
    raise RuntimeError("a bug of a callback's")


def _task(task_id: str) -> NewTask:
    return NewTask.of(task_id, "echo", b"", "text/plain", submitted_by=task_id)
