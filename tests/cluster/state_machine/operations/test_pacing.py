"""An operation with a pace changes its tasks evenly over its time."""

from dataclasses import replace

import pytest

from quorate.base.values.new_task import Backoff
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.archived_tasks import PlanAction
from quorate.cluster.state_machine.operations.commands import ActOnTasks, CancelOperation, RetryDead
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from tests.cluster.state_machine.workflows.test_child_retries import Mender

IDS = "abcdef"
PACED = ActOnTasks("o", OperationKind.RETRY, TaskFilter(FAILED), over_ms=6_000, total=len(IDS))


class Paced(Mender):
    def pending_after(self, ms):
        """This also goes through a snapshot."""
        self.left_after(ms)
        return "".join(each for each in IDS if self.find(each) and self.status(each) == "pending")


@pytest.fixture
def driver():
    driver = Paced()
    for each in IDS:
        driver.give_up(each)
    return driver


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize(
    "command", [PACED, replace(PACED, action=OperationKind.RESUME), RetryDead("o", over_ms=6_000)]
)
def test_each_task_has_its_turn_and_no_rest_follows_the_last(driver, command, is_archived):
    if is_archived:
        driver.archive(1)

    driver.do(command)

    seen = [driver.pending_after(ms) for ms in (0, 999, 1, 1_000, 1_000, 1_000, 1_000)]
    assert seen == ["a", "a", "ab", "abc", "abcd", "abcde", IDS]
    assert driver.machine.answer(GetOperation("o")).is_finished


def test_backoffs_end_at_the_pace():
    driver = Paced()
    for each in IDS:
        driver.fail(each, driver.start(each, backoff=Backoff(600_000)).token)

    driver.do(replace(PACED, action=OperationKind.RUN_NOW, filter=TaskFilter()))

    assert [driver.pending_after(ms) for ms in (0, 1_000)] == ["f", "ef"]


def test_a_quick_pace_has_several_tasks_in_a_turn(driver):
    driver.do(replace(PACED, over_ms=600))

    assert [driver.pending_after(ms) for ms in (0, 199, 1)] == ["ab", "ab", "abcd"]


def test_it_never_catches_up(driver):
    driver.do(PACED)

    assert [driver.pending_after(ms) for ms in (0, 60_000, 899, 1)] == ["a", "ab", "ab", "abc"]


def test_maintenance_holds_it(driver):
    driver.do(PACED)
    driver.pending_after(0)

    driver.do(BeginMaintenance())
    assert driver.pending_after(60_000) == "a"
    driver.do(EndMaintenance())

    assert driver.pending_after(0) == "ab"


def test_another_operation_goes_first_and_its_tasks_lose_their_turns(driver):
    driver.do(PACED)
    driver.pending_after(0)

    driver.act("delete", type="b")

    assert [driver.pending_after(ms) for ms in (0, 1_000)] == ["a", "ac"]
    assert driver.find("b") is None


def test_no_rest_follows_a_turn_whose_task_was_deleted_after_the_search(driver):
    driver.do(PACED)
    turn = driver.machine.answer(PlanAction())
    driver.delete("a")

    driver.do(turn)

    assert [driver.pending_after(ms) for ms in (0, 999, 1)] == ["b", "b", "bc"]


def test_two_paces_run_side_by_side(driver):
    driver.do(replace(PACED, over_ms=600_000))
    driver.do(replace(PACED, operation_id="quick"))

    assert [driver.pending_after(ms) for ms in (0, 1_000)] == ["ab", "abc"]


def test_a_task_that_has_failed_again_is_not_retried_at_its_turn(driver):
    driver.do(PACED)
    driver.act("retry", type="b")
    driver.pending_after(0)

    driver.give_up("b")

    assert driver.pending_after(1_000) == "ac"


def test_cancelling_it_leaves_the_remaining_tasks(driver):
    driver.do(PACED)
    driver.pending_after(0)

    driver.do(CancelOperation("o"))

    assert driver.pending_after(60_000) == "a"


def test_earlier_rules_refuse_a_pace():
    assert Paced(8).do(PACED).refusal is Refusal.UPGRADE_PENDING
