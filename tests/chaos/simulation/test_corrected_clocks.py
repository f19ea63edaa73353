"""A correction of the clocks is not elapsed time, but outages and sleep are."""

from contextlib import closing

import pytest

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.chaos.simulation.stage import Stage

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class Clocks:
    """A cluster with a task that is delayed by a day, and the steps that happen to its clocks."""

    def __init__(self, stage, *, error_ms=0, age_seconds=0.7):
        self.stage = stage
        stage.do("skew_all", error_ms)
        leader = stage.form()
        stage.run(age_seconds)
        task = NewTask.of("tomorrow", "echo", b"", "text/plain", delay_ms=DAY_MS)
        stage.call(leader, lambda replica: replica.propose(Submit((task,))))
        self._began = self._times()

    def set(self, error_ms):
        self.stage.do("skew_all", error_ms)
        self.stage.run(0.8)

    def outage(self, *, lasts_ms=0, error_ms):
        for node in self.stage.nodes:
            node.kill()
        self.stage.do("sleep_all", lasts_ms)
        self.stage.do("skew_all", error_ms)
        self.stage.form()
        self.stage.run(0.7)

    @property
    def leader(self):
        return self.stage.wait_leader(self.stage.nodes)

    def check(self):
        """Wall time has advanced as real time has, and the date is that of the clocks."""
        real_ms, wall_ms = self._times()
        machine = self.leader.replica.machine
        assert wall_ms - self._began[1] == pytest.approx(real_ms - self._began[0], abs=200)
        date_ms = wall_ms + machine.calendar_offset_ms
        assert date_ms == pytest.approx(self.leader.host.wall_ms(), abs=200)
        assert machine.answer(GetTask("tomorrow")).status is TaskStatus.SCHEDULED

    def _times(self):
        leader = self.leader
        fate = self.stage.submit(leader, f"at-{self.stage.world.now}")
        self.stage.wait(lambda: fate.is_acknowledged, within=3.0)
        return self.stage.world.real_ms, leader.replica.machine.wall_time_ms


@pytest.fixture(params=[1, 3], ids=["one node", "three nodes"])
def stage(request):
    with closing(Stage(nodes=request.param)) as stage:
        yield stage


@pytest.fixture
def three():
    with closing(Stage()) as stage:
        yield stage


@pytest.mark.parametrize("error_ms", [-2 * DAY_MS, 2 * DAY_MS])
def test_clocks_that_are_wrong_for_a_moment_make_nothing_due(stage, error_ms):
    clocks = Clocks(stage)

    clocks.set(error_ms)
    clocks.set(0)

    clocks.check()


def test_a_cluster_that_was_created_with_clocks_behind_takes_their_correction(stage):
    clocks = Clocks(stage, error_ms=-2 * DAY_MS)

    clocks.set(0)

    clocks.check()


def test_clocks_may_be_corrected_one_by_one_beginning_with_the_leader(three):
    clocks = Clocks(three, error_ms=-2 * DAY_MS)
    first = clocks.leader

    for node in (first, *three.others(first)):
        three.do("correct_clock", node.name)
        three.run(1.0)

    assert clocks.leader is not first
    clocks.check()


def test_clocks_may_be_corrected_while_there_is_no_leader(three):
    clocks = Clocks(three, error_ms=-2 * DAY_MS)
    three.run(2.0)

    clocks.leader.kill()
    clocks.set(0)

    clocks.check()


@pytest.mark.parametrize("age_seconds", [0, 0.05, 0.09])
def test_the_time_survives_a_leader_that_dies_right_after_the_first_task(three, age_seconds):
    clocks = Clocks(three, error_ms=-2 * DAY_MS, age_seconds=age_seconds)

    clocks.leader.kill()
    clocks.set(0)

    clocks.check()


def test_a_restarted_leader_learns_the_time_from_a_node_that_kept_running(three):
    clocks = Clocks(three, error_ms=-2 * DAY_MS)
    leader = clocks.leader
    behind, gone = three.others(leader)
    three.unplug(leader, behind)
    three.submit(leader, "only the leader can be elected")
    three.run(0.05)
    leader.kill()
    gone.kill()

    three.plug(leader, behind)
    clocks.set(0)
    leader.start()

    assert clocks.leader is leader
    clocks.check()


def test_clocks_may_be_corrected_during_an_outage_which_still_counts(stage):
    clocks = Clocks(stage)
    clocks.set(-2 * DAY_MS)
    stage.take_snapshot(clocks.leader)

    clocks.outage(lasts_ms=HOUR_MS, error_ms=0)

    clocks.check()


@pytest.mark.parametrize("restarts", [False, True])
def test_an_outage_that_ends_with_clocks_behind_counts_once_they_are_corrected(stage, restarts):
    clocks = Clocks(stage)
    clocks.outage(lasts_ms=HOUR_MS, error_ms=-2 * DAY_MS)

    if restarts:
        clocks.outage(error_ms=0)
    else:
        clocks.set(0)

    clocks.check()


def test_a_second_set_back_is_remembered_although_the_first_correction_raised_the_offset(stage):
    clocks = Clocks(stage, error_ms=-2 * DAY_MS)
    clocks.set(0)
    clocks.set(-2 * DAY_MS)

    clocks.outage(error_ms=0)

    clocks.check()


def test_an_outage_counts_after_clocks_were_set_back_for_good(stage):
    clocks = Clocks(stage, error_ms=2 * DAY_MS)
    clocks.set(0)

    clocks.outage(lasts_ms=HOUR_MS, error_ms=0)

    clocks.check()


def test_sleep_counts_and_a_correction_at_the_same_moment_does_not(stage):
    clocks = Clocks(stage, error_ms=-2 * DAY_MS)

    stage.do("sleep_all", HOUR_MS)
    clocks.set(0)

    clocks.check()


def test_an_outage_counts_once_the_node_that_decides_has_started(three):
    clocks = Clocks(three)
    right, wrong, late = three.nodes
    for node in three.nodes:
        node.kill()
    three.do("sleep_all", HOUR_MS)
    three.do("skew", wrong.name, -HOUR_MS)
    right.start()
    wrong.start()
    three.wait_leader([right, wrong])
    three.run(1.0)

    late.start()
    three.run(2.0)

    clocks.check()
