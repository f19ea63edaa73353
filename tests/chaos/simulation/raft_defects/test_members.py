"""Changes of the members."""

from quorate.base.errors import ChangeRefused, NotCommitted, OutcomeUnknown
from quorate.cluster.replica import Replica
from tests.chaos.simulation.stage import engine


def test_members_change_one_at_a_time(make_stage):
    """D3. A leader in the minority of a partition is asked to remove the majority's nodes."""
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
    """A leader appends a removal, is isolated and steps down: it may still be committed."""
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
