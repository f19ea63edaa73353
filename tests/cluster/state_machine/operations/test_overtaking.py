"""A resume by filters does not run a task after a later one of its ordering key."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine.operations.archived_tasks import PlanAction
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.resume_preview import ListResumable
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry, Submit
from tests.cluster.state_machine.workflows.conftest import new
from tests.cluster.state_machine.workflows.test_child_retries import Mender, archived_or_not
from tests.cluster.state_machine.workflows.test_resumes import ALL


class Addresses(Mender):
    def resume(self, command=ALL):
        """The counts of resumed and overtaken tasks, with which the preview must agree."""
        reasons = [each.left_out for each in self.machine.answer(ListResumable(command)).tasks]
        operation = self.operate(command)
        assert operation.overtaken == reasons.count("overtaken")
        return operation.done, operation.overtaken


@pytest.fixture
def driver():
    driver = Addresses()
    driver.give_up("old", key="k")
    return driver


@archived_or_not
def test_a_completed_task_overtakes(driver, block_rows):
    driver.succeed("new", key="k")
    driver.archive(block_rows)

    assert driver.resume() == (0, 1)
    assert driver.resume(replace(ALL, operation_id="p", takes_overtaken=True)) == (1, 0)


def test_a_task_that_is_due_overtakes(driver):
    driver.put("new", key="k")

    assert driver.resume() == (0, 1)
    driver.do(Retry.resuming("old"))
    assert driver.status("old") == "pending"


def test_a_dead_letter_that_holds_the_key_overtakes(driver):
    driver.give_up("new", key="k", holds_key=True)

    assert driver.resume() == (1, 1)
    assert driver.statuses("old", "new") == ["failed", "pending"]


@archived_or_not
def test_no_other_task_overtakes(driver, block_rows):
    driver.succeed("earlier", key="l")
    driver.give_up("failed", key="l")
    driver.give_up("failed-too", key="k")
    driver.succeed("other-key", key="m")
    driver.succeed("other-queue", key="k", queue="other")
    driver.put("cancelled", key="k")
    driver.do(Cancel("cancelled"))
    driver.archive(block_rows)

    assert driver.resume() == (3, 0)
    assert driver.start("old").task_id == "old"


def test_a_task_that_arrives_after_the_search_overtakes(driver):
    driver.entry(ALL)
    driver.entry()
    found = driver.machine.answer(PlanAction())

    driver.entry(Submit((new("new", key="k"),)), found)

    assert driver.machine.answer(GetOperation("o")).overtaken == 1


@pytest.mark.parametrize(("kind", "count"), [("resume", 3), ("retry_children", 1)])
def test_a_child_does_not_bring_back_an_overtaken_parent(driver, kind, count):
    driver.put("a", key="k")
    driver.block("a", new("b"))
    driver.give_up("b")
    driver.give_up("a")
    driver.succeed("new", key="k")

    assert driver.resume(replace(ALL, action=OperationKind(kind))) == (0, count)


def test_released_rules_take_it():
    driver = Addresses(11)
    driver.give_up("old", key="k")
    driver.succeed("new", key="k")

    assert driver.resume() == (1, 0)
