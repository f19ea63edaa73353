"""A worker in a backup may be long gone."""

from quorate.cluster.state_machine import new_cluster
from tests.cluster.state_machine.copying import copy_of


def test_after_a_restore_a_worker_gets_tasks_only_when_it_has_answered(driver):
    driver.worker()
    new_cluster.leap(driver.machine, log_index=driver.index, wall_ms=driver.wall_ms)
    driver.machine = copy_of(driver.machine)
    driver.index = driver.machine.applied_index

    driver.submit("a")
    before = driver.held()
    driver.heartbeat()

    assert (before, driver.held()) == ([], ["a"])
