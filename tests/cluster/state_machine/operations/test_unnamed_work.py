"""A resume repeats no work that the person has not named."""

from dataclasses import replace

import pytest

from quorate.base.values.new_task import Notify
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, Report
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.workflows.conftest import new
from tests.cluster.state_machine.workflows.test_child_retries import archived_or_not
from tests.cluster.state_machine.workflows.test_resumes import ALL
from tests.cluster.state_machine.workflows.test_safe_resumes import PLAIN, Clerk


def cut_off(driver, task_id):
    driver.then(Leave(driver.task(driver.start(task_id).task_id).worker_id))


def with_checkpoint(driver):
    driver.put("a", max_attempts=1)
    driver.do(Report("a", driver.start("a").token, b"5", "json"))
    driver.then(Leave(driver.task("a").worker_id))
    return driver


@archived_or_not
@pytest.mark.parametrize(("from_start", "checkpoint"), [(False, b"5"), (True, None)])
def test_a_checkpoint_stays_unless_the_resume_is_from_the_start(block_rows, from_start, checkpoint):
    driver = with_checkpoint(Clerk())
    driver.archive(block_rows)

    driver.then(replace(PLAIN, from_start=from_start))

    assert (driver.status("a"), driver.task("a").progress) == ("pending", checkpoint)


def test_a_resumed_message_of_celery_no_longer_counts_as_started():
    driver = Clerk()
    driver.put("a", max_attempts=1, notify=Notify("celery.cancelled", ("cancelled",)))
    token = driver.start("a").token
    driver.do(Report("a", token, b'"started"', "json"))
    driver.fail("a", token)

    driver.then(PLAIN)

    assert (driver.status("a"), driver.task("a").progress) == ("pending", None)


def test_the_released_rules_resume_a_task_that_was_cut_off_from_its_start():
    driver = with_checkpoint(Clerk(12))
    for command in (PLAIN, ALL):
        assert driver.do(replace(command, from_start=True)).refusal is Refusal.UPGRADE_PENDING

    assert (driver.operate(ALL).done, driver.task("a").progress) == (1, None)


def test_a_workflow_is_not_resumed_from_its_start():
    driver = Clerk()
    driver.fail_three()

    assert "--from STEP --new-keys" in driver.do(replace(PLAIN, from_start=True)).detail
    assert driver.operate(replace(ALL, from_start=True)).done == 0


@archived_or_not
def test_filters_count_a_task_that_was_cut_off_and_take_one_that_has_raised(block_rows):
    driver = Clerk()
    driver.give_up("raised", max_attempts=1)
    driver.put("a", max_attempts=1)
    cut_off(driver, "a")
    driver.archive(block_rows)

    operation = driver.operate(ALL)

    assert (operation.done, operation.cut_off, operation.skipped) == (1, 1, 0)
    assert driver.statuses("a", "raised") == ["failed", "pending"]
    assert copy_of(driver.machine).state.of(Operations).find("o").cut_off == 1


@pytest.fixture
def family():
    driver = Clerk()
    driver.block("a", new("b", max_attempts=1))
    cut_off(driver, "b")
    driver.give_up("a")
    return driver


def test_a_child_that_was_cut_off_runs_only_after_a_resume_by_id(family):
    assert family.relatives() == {"b": "failed rerun"}
    family.operate(ALL)
    family.replay_child()
    assert family.statuses("a", "b") == ["failed", "failed"]
    assert "was cut off after its start" in family.task("a").error

    family.then(PLAIN)
    family.replay_child()

    assert family.status("b") == "pending"


def test_a_child_that_was_cancelled_since_stops_no_resume(family):
    family.operate(ALL)
    family.then(Cancel("b"))

    family.replay_child()

    assert (family.status("b"), family.task("a").error) == ("cancelled", None)
