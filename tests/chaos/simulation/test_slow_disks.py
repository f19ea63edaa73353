"""A leader with a slow disk transfers leadership, but only if a majority's disks are faster."""

from contextlib import closing

import pytest

from quorate.cluster.raft.disk_speed import FORGET_SECONDS
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.chaos.simulation.stage import Stage, engine


@pytest.fixture
def stage():
    with closing(Stage()) as stage:
        yield stage


def slow_down(stage, seconds, *nodes):
    for node in nodes:
        stage.do("slow_disk", node.name, seconds, seconds)


def write(stage, node, *, seconds, every=0.25):
    """Submit tasks through *node* for this long, without waiting for their replies."""
    return stage.submit_each(node, f"at-{stage.world.now}", round(seconds / every), every=every)


def leader_names(stage):
    return [name for name, _ in stage.leaders()]


@pytest.mark.parametrize(("sync_seconds", "within"), [(0.1, 8.0), (1.0, 4.0), (4.5, 10.0)])
def test_a_leader_with_a_slow_disk_gives_way(stage, sync_seconds, within, caplog):
    slow = stage.form()
    other, _ = stage.others(slow)
    slow_down(stage, sync_seconds, slow)

    write(stage, other, seconds=within)

    fate = stage.submit(other, "fast again")
    stage.wait(lambda: fate.is_acknowledged, within=0.05)
    assert slow.name not in leader_names(stage)
    assert slow.replica.status().slow_disk_transfers == 1
    assert f"disk takes {sync_seconds * 1000:.0f} ms, but a majority needs only" in caplog.text
    stage.do("mend_disks")
    stage.verify()


def test_the_transfer_does_not_wait_for_the_slow_disk(stage):
    slow = stage.form()
    other, _ = stage.others(slow)
    slow_down(stage, 4.5, slow)
    write(stage, other, seconds=0.25)  # The leader is now in the middle of a write.

    assert engine(slow).hand_over(other.name)

    assert stage.wait_leader([other], within=1.0) is other


def test_a_client_that_waits_for_each_reply_is_enough_to_notice_it(stage):
    slow = stage.form()
    slow_down(stage, 1.0, slow)

    for number in range(4):
        fate = stage.submit(slow, f"task-{number}")
        stage.wait(lambda fate=fate: fate.is_ended, within=4.0)

    assert slow.name not in leader_names(stage)


@pytest.mark.parametrize("slow_followers", [1, 2])
def test_the_leader_stays_if_no_majority_is_faster(stage, slow_followers):
    leader = stage.form()
    before = stage.leaders()
    slow_down(stage, 1.0, leader, *stage.others(leader)[:slow_followers])

    fates = write(stage, leader, seconds=15.0)

    assert stage.leaders() == before
    assert all(fate.is_acknowledged for fate in fates[:-16])


def test_one_long_write_is_no_reason_to_give_way(stage):
    leader = stage.form()
    before = stage.leaders()
    slow_down(stage, 4.0, leader)
    write(stage, leader, seconds=1.0)
    stage.do("mend_disks")

    write(stage, leader, seconds=5.0)

    assert stage.leaders() == before


def test_a_slow_disk_and_a_wrong_clock_do_not_pass_the_leadership_back_and_forth(stage):
    slow = stage.form()
    wrong, sound = stage.others(slow)
    stage.do("skew", wrong.name, 3_600_000)
    slow_down(stage, 0.01, sound)
    slow_down(stage, 1.0, slow)
    term = stage.newest_term()

    write(stage, sound, seconds=6.0)

    assert stage.leaders() == [(sound.name, term + 1)]


@pytest.mark.parametrize(("sync_seconds", "is_too_slow"), [(1.0, False), (4.5, True), (60, True)])
def test_a_node_says_that_its_disk_is_too_slow_for_requests(sync_seconds, is_too_slow):
    with closing(Stage(nodes=1)) as stage:
        node = stage.form()
        slow_down(stage, sync_seconds, node)

        write(stage, node, seconds=7.0)

        assert node.replica.status().is_disk_too_slow is is_too_slow


def test_a_node_that_writes_nothing_more_does_not_stay_too_slow(stage):
    leader = stage.form()
    follower, _ = stage.others(leader)
    slow_down(stage, 2.5, follower)
    stage.submit_each(leader, "task", 2, every=2.6)
    assert follower.replica.status().is_disk_too_slow
    for tag in ("task-0", "task-1"):
        stage.call(leader, lambda replica, tag=tag: replica.propose(Cancel(tag)))

    stage.run(5.0 + FORGET_SECONDS + 0.1)

    assert not follower.replica.status().is_disk_too_slow
