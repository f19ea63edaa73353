"""The leadership returns to a steady node with a higher priority, and does not flap."""

from contextlib import closing

import pytest

from tests.chaos.simulation.stage import Stage


@pytest.fixture
def stage():
    with closing(Stage()) as stage:
        yield stage


def led_by_other(stage, *priorities):
    """Form a cluster whose last node leads, and return the first node."""
    for node, priority in zip(stage.nodes, priorities, strict=False):
        node.configure(leader_priority=priority)
    last = stage.nodes[-1]
    stage.call(stage.form(), lambda replica: replica.change_leader(last.name))
    stage.wait_leader([last])
    return stage.nodes[0]


def leads(stage, node):
    return [name for name, _ in stage.leaders()] == [node.name]


def test_the_highest_priority_takes_over_with_one_election_and_no_lost_write(stage):
    preferred = led_by_other(stage, 2, 1)
    term = stage.newest_term()

    fates = stage.submit_each(stage.nodes[1], "task", 120, every=0.25)

    assert stage.leaders() == [(preferred.name, term + 1)]
    assert all(fate.is_acknowledged for fate in fates[:-1])
    assert [each.priority for each in preferred.replica.status().members] == [2, 1, 0]
    stage.verify()


@pytest.mark.long
def test_a_node_that_keeps_failing_waits_longer_each_time(stage):
    preferred, waits = led_by_other(stage, 1), []
    stage.wait_leader([preferred], within=15)
    for _ in range(3):
        stage.run(1)
        preferred.kill()
        stage.wait_leader(stage.others(preferred))
        preferred.start()
        waits.append(stage.wait(lambda: leads(stage, preferred), within=700))

    assert waits[0] > 10
    assert waits[1] > 3 * waits[0]
    assert waits[2] > 3 * waits[1]


@pytest.mark.long
@pytest.mark.parametrize(
    "fault", [("slow_disk", 0.2, 0.2), ("skew", 3_600_000), ("throttle", 5_000), ("pause", 60)]
)
def test_an_unfit_node_is_passed_over(stage, fault):
    preferred = led_by_other(stage, 1)
    before = stage.leaders()
    stage.do(fault[0], preferred.name, *fault[1:])

    stage.submit_each(stage.nodes[-1], "task", 600, every=0.025 if "throttle" in fault else 0.05)

    assert stage.leaders() == before


@pytest.mark.long
def test_a_node_that_reaches_only_the_leader_is_passed_over():
    with closing(Stage(nodes=5)) as stage:
        preferred = led_by_other(stage, 1)
        before = stage.leaders()
        for other in stage.nodes[1:-1]:
            stage.do("cut", other.name, preferred.name)
            stage.do("cut", preferred.name, other.name)

        stage.run(30)

        assert stage.leaders() == before


def test_each_node_measures_its_round_trips():
    with closing(Stage(latency=(0.04, 0.04))) as stage:
        leader = stage.form()
        stage.run(2)

        trips = sorted(each.round_trip_seconds for each in leader.replica.status().members)

        assert trips == pytest.approx([0, 0.08, 0.08], abs=0.005)
