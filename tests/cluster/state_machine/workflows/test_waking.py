"""A blocked workflow is woken on request, and by a signal that it does not wait for."""

import pytest

from quorate.base.values.rule_versions import WAKING_FROM
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry, Wake
from quorate.cluster.state_machine.workflows.commands import Suspend
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved, sleep


def wait_for_go(driver, task_id="a", seen=None):
    token = driver.start(task_id).token
    driver.do(Suspend(task_id, token, (("signal:go#1",),), seen=seen))


def test_a_signal_of_another_name_wakes_a_workflow(driver):
    wait_for_go(driver)

    driver.signal("a", "approved")

    step = "signal:approved#1"
    happened = [(each.kind, each.detail) for each in driver.events]
    assert happened == [("step", step), ("woken", step), ("ready", None)]


@pytest.mark.parametrize(("name", "seen", "status"), [
    ("approved", None, "blocked"),
    ("approved", 0, "blocked"),
    ("approved", 1, "pending"),
    ("rejected", 0, "pending"),
])  # fmt: skip
def test_one_name_wakes_once_until_the_handler_has_come_further(driver, name, seen, status):
    wait_for_go(driver)
    driver.signal("a", "approved")
    wait_for_go(driver, seen=seen)
    driver.reload()

    driver.signal("a", name)

    assert driver.status("a") == status


def test_a_signal_that_is_a_part_of_the_wait_is_expected(driver):
    driver.start("a")
    driver.add("a", sleep("s"))
    driver.suspend("a", "s signal:go#1")

    driver.signal("a")

    assert driver.status("a") == "blocked"


def test_a_request_wakes_a_workflow_and_leaves_its_steps_open(driver):
    driver.block("a", sleep("s"), new("c"))

    replies = driver.entry(Wake("a"), Wake("a")).replies

    assert [(each.status, each.is_duplicate) for each in replies] == [
        ("pending", False),
        ("pending", True),
    ]
    assert (driver.kinds(), driver.ends("a")) == (["woken", "ready"], {"s": "open", "c": "open"})


def test_nothing_wakes_a_task_before_its_dependencies_have_ended(driver):
    driver.put("d")
    driver.put("a", depends_on=("d",))

    driver.signal("a")
    driver.do(Wake("a"))
    driver.act("wake")

    assert driver.status("a") == "blocked"


def test_nothing_wakes_a_retried_workflow_that_waits_for_a_dependency_again(driver):
    driver.give_up("d")
    driver.start("a", depends_on=("d",), runs_anyway=True)
    driver.add("a", saved("f"), continues=True)
    driver.do(Cancel("a", force=True))
    driver.entry(Retry("d"), Retry("a"))

    driver.signal("a")
    driver.do(Wake("a"))

    assert driver.status("a") == "blocked"


def test_an_operation_wakes_the_blocked_workflows_that_match(driver):
    wait_for_go(driver)
    driver.block("sleeper", sleep("s"))
    driver.put("plain", delay_ms=5)

    driver.act("wake", signal="go")

    assert driver.statuses("a", "sleeper", "plain") == ["pending", "blocked", "scheduled"]


def test_a_workflow_can_be_woken_in_maintenance_mode(driver):
    wait_for_go(driver)
    driver.do(BeginMaintenance())

    assert driver.do(Wake("a")).status == "pending"


def test_an_ended_or_unknown_task_cannot_be_woken(driver):
    driver.succeed("a")

    refusals = [driver.do(Wake(each)).refusal for each in ("a", "none")]

    assert refusals == [Refusal.TASK_ENDED, Refusal.TASK_UNKNOWN]


def test_earlier_rules_wake_nothing():
    driver = WorkflowDriver(WAKING_FROM - 1)
    wait_for_go(driver)

    driver.signal("a", "approved")
    refusals = {driver.do(Wake("a")).refusal, driver.act("wake").refusal}

    assert (driver.status("a"), refusals) == ("blocked", {Refusal.UPGRADE_PENDING})
