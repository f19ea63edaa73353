"""The queues of a worker with `is_round_robin` take turns."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.scheduling.commands import Leave
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check

BOTH = ("exports", "mail")


def with_backlog(version=NEWEST_VERSION):
    driver = FlowDriver(version)
    driver.submit("e1", "e2", "e3", queue="exports")
    driver.submit("m1", "m2", queue="mail")
    return driver


@pytest.mark.parametrize(
    ("version", "order"), [(4, "e1 e2 e3 m1 m2"), (NEWEST_VERSION, "e1 m1 e2 m2 e3")]
)
def test_queues_take_turns_from_version_5(version, order):
    driver = with_backlog(version)

    driver.worker(slots=5, queues=BOTH, is_round_robin=True)

    assert driver.held() == order.split()


def test_a_higher_priority_goes_before_the_turn():
    driver = with_backlog()
    driver.submit("u1", "u2", queue="mail", priority=9)

    driver.worker(slots=3, queues=BOTH, is_round_robin=True)

    assert driver.held() == ["u1", "u2", "e1"]


def test_a_faster_worker_of_other_queues_does_not_disturb_the_turns():
    driver = with_backlog()
    driver.worker(queues=BOTH, is_round_robin=True)
    driver.submit(*"abcde", queue="fast")
    driver.worker("other", slots=5, queues=("fast",), is_round_robin=True)

    driver.complete("e1")

    assert driver.held() == ["m1"]


def test_other_queues_and_those_of_a_worker_that_has_left_keep_their_order():
    driver = with_backlog()
    driver.register("elsewhere", queues=("a", "b"), is_round_robin=True)
    driver.register("gone", queues=BOTH, is_round_robin=True)
    driver.do(Leave("gone"))

    driver.worker(slots=3, queues=BOTH)

    assert driver.held() == ["e1", "e2", "e3"]


def test_a_queue_that_has_lost_its_turns_is_noticed():
    driver = FlowDriver()
    driver.register(queues=BOTH, is_round_robin=True)

    del driver.machine.state.tables.queues.turns.round_robin["mail"]

    assert "the queues that take turns do not match the workers" in check(driver.machine)


def test_a_snapshot_without_queues_keeps_the_level_of_the_turns():
    driver = FlowDriver()
    driver.worker(queues=BOTH, is_round_robin=True)
    driver.submit("m1", queue="mail")
    driver.complete("m1")
    driver.cluster_ms += 10**11
    driver.wall_ms += 10**11
    driver.do(Tick())

    own, copied = (each.state.tables.queues for each in (driver.machine, copy_of(driver.machine)))

    assert not own.by_name
    assert copied.turns.clock == own.turns.clock > 0
