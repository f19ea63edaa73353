"""`RunNow` and its operation end backoffs. Only `RunNow` ends a delay too."""

import pytest

from quorate.base.values.new_task import Policy
from quorate.base.values.rule_versions import ENDED_DELAYS_FROM
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, RunNow
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.workflows.conftest import sleep
from tests.cluster.state_machine.workflows.functions import FunctionDriver, raised

OF_503 = ActOnTasks("o", OperationKind.RUN_NOW, TaskFilter(error=ErrorFilter(variant="503")))


@pytest.mark.parametrize("command", [RunNow("a"), OF_503])
def test_the_next_attempt_starts_at_once_and_counts(driver, command):
    driver.worker(slots=3)
    driver.submit("a", "b", "running")
    driver.fail("a", error="HTTP 503")
    driver.fail("b", error="HTTP 402")

    driver.do(command)

    assert [driver.status(each) for each in "ab"] == ["processing", "retrying"]
    assert driver.task("a").attempts == 1


@pytest.mark.parametrize("ttl_ms", [None, 500])
def test_a_delay_ends_only_for_a_task_that_is_named(driver, ttl_ms):
    driver.submit("a", delay_ms=60_000, policy=Policy(ttl_ms=ttl_ms))
    driver.do(ActOnTasks("o", OperationKind.RUN_NOW, TaskFilter()))
    assert driver.status("a") == "scheduled"

    assert driver.do(RunNow("a")) == ("a", "pending", False)
    driver.after(500)
    assert driver.status("a") == ("expired" if ttl_ms else "pending")


def test_older_rules_end_no_delay_and_an_ended_task_is_refused():
    driver = Driver(ENDED_DELAYS_FROM - 1)
    driver.submit("a", "b", delay_ms=1_000)
    driver.do(Cancel("b"))

    assert driver.do(RunNow("a")) == ("a", "scheduled", True)
    assert driver.do(RunNow("b")).refusal is Refusal.TASK_ENDED
    assert driver.do(RunNow("c")).refusal is Refusal.TASK_UNKNOWN


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_step_is_tried_again_while_a_sleep_goes_on(is_blocked):
    driver = FunctionDriver()
    driver.run(raised("f"), sleep("s"))
    if is_blocked:
        driver.suspend("a", "f s")
    else:
        driver.blame("f")
    assert driver.status("a") == ("blocked" if is_blocked else "retrying")

    driver.do(RunNow("a"))

    assert driver.status("a") == "pending"
    assert driver.attempts("f") == ("open", 1, None)
    assert dict(driver.task("a").step_counts)["open"] == 2


@pytest.mark.parametrize(
    "command", [RunNow("a"), ActOnTasks("o", OperationKind.RUN_NOW, TaskFilter())]
)
def test_earlier_rules_refuse_it(command):
    driver = Driver(7)

    assert driver.do(command).refusal is Refusal.UPGRADE_PENDING
