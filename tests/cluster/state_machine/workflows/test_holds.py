"""A task's key and schedule stay busy until its descendants have stopped."""

import pytest

from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry, Submit
from quorate.cluster.state_machine.workflows.records import Holds
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.workflows.conftest import (
    LEASE_MS,
    WorkflowDriver,
    deletes_unfinished,
    new,
    sleep,
)

ENDS = {
    "return": lambda driver: driver.complete("a"),
    "fail": lambda driver: driver.fail("a", retry=False),
    "force": lambda driver: (driver.suspend("a", "c"), driver.do(Cancel("a", force=True))),
    "delete": lambda driver: (driver.suspend("a", "c"), driver.do(DeleteTask("a"))),
}


def family(driver):
    """Run the parent `a` and its child `c`. The worker `w` waits for the task `next`."""
    driver.start("a", key="k", retention_ms=0)
    driver.add("a", new("c", queue="children", retention_ms=0))
    token = driver.start("c").token
    driver.worker(types=("next", "a"), runs_steps=True)
    return token


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("is_early", [False, True])
@deletes_unfinished
def test_the_next_task_of_a_key_waits_for_the_child(driver, end, is_early):
    token = family(driver)
    if is_early:
        driver.put("next", key="k")

    ENDS[end](driver)
    driver.reload()
    driver.put("next", key="k")
    assert "task a keeps the key 'k'" in driver.task("next").waiting_detail
    driver.complete("c", token)

    assert driver.held() == ["next"]


def test_a_child_that_ends_first_leaves_the_key_with_its_parent(driver):
    family(driver)
    driver.put("next", key="k")

    driver.complete("c")
    assert driver.held() == []
    driver.complete("a")

    assert driver.held() == ["next"]


def test_released_rules_pass_the_key_on_at_once():
    driver = WorkflowDriver(4)
    family(driver)
    driver.put("next", key="k")

    driver.complete("a")

    assert driver.held() == ["next"]


def test_a_grandchild_holds_the_key_after_its_ancestors_are_removed(driver):
    family(driver)
    driver.add("c", new("g"))
    driver.start("g")
    driver.put("next", key="k")

    driver.complete("c")
    driver.complete("a")
    assert (driver.find("a"), driver.find("c"), driver.held()) == (None, None, [])
    driver.stop("g")

    assert driver.held() == ["next"]


def test_a_retry_waits_for_the_children_of_the_failed_run(driver):
    family(driver)
    driver.add("a", new("d"))
    driver.fail("a", retry=False)

    driver.do(Retry("a"))
    assert driver.held() == []
    driver.stop("c")

    assert driver.held() == ["a"]


def test_a_hold_and_its_queue_go_when_the_worker_of_a_forced_child_is_lost(driver):
    family(driver)
    ENDS["force"](driver)

    driver.after(LEASE_MS)

    assert list(driver.machine.state.tables.queues) == []


def test_a_compensation_cannot_wait_for_the_key_that_it_holds(driver):
    family(driver)
    driver.add("c", sleep("s"))
    driver.complete("a")

    cursor = tuple(driver.page("c").next)
    driver.add("c", new("g", key="k"), new("h", key="other"), cursor=cursor)

    assert driver.steps("c")["g"].error.endswith("its ancestor a has the key 'k'")
    assert driver.status("h") == "pending"


def test_a_schedule_is_busy_until_the_child_has_stopped(driver):
    parent = new("a")
    driver.do(Submit((parent._replace(spec=parent.spec._replace(schedule="nightly")),)))
    family(driver)

    driver.complete("a")
    driver.reload()
    assert driver.machine.state.of(Schedules).has_runs("nightly")
    driver.stop("c")

    assert not driver.machine.state.of(Schedules).has_runs("nightly")


def test_the_invariants_notice_a_wrong_hold():
    driver = WorkflowDriver()
    family(driver)
    (hold,) = driver.machine.state.of(Holds).by_number.values()

    hold.members, hold.has_ended = 2, True

    assert check(driver.machine) == [
        "the holds do not match their active members",
        "the held keys do not match the holds",
    ]
