"""Disks that lose their unsynced writes, or everything."""

from quorate.base.errors import OutcomeUnknown
from tests.chaos.simulation.stage import engine


def test_no_commit_index_is_trusted_beyond_the_log(make_stage):
    """D5. All nodes lose power after a batch of entries is written but before it is synced."""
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


def test_a_wiped_disk_neither_votes_nor_counts(stage):
    """An isolated node and a node with a wiped disk are not a majority of three."""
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
