"""An action with a text waits until the leader has searched the stored bodies."""

import pytest

from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.text_matches import FindMatches
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver

WITH, WITHOUT = b"needle" + bytes(600), bytes(600)


@pytest.fixture
def driver():
    return WorkflowDriver()


def lead(driver):
    """Search as the leader does, with a restart after each step. Return how many it took."""
    steps = 0
    while command := driver.machine.answer(FindMatches()):
        driver.do(command)
        driver.reload()
        driver.settle()
        steps += 1
    return steps


def left(driver):
    return [task.id for task in driver.listed()]


def test_the_text_is_found_in_stored_and_inline_bodies_and_in_errors(driver):
    driver.submit("result", "error", "other", payload=WITHOUT)
    driver.complete("result", driver.start("result").token, WITH)
    driver.fail("error", driver.start("error").token, error="a needle", retry=False)
    driver.submit("inline", payload=b"needle")
    driver.submit("small")
    driver.submit("data", payload=WITH)

    started = driver.act("delete", text="needle")

    assert (lead(driver), left(driver)) == (1, ["other", "small"])
    assert driver.machine.answer(GetOperation(started.operation_id)).is_finished


def test_a_waiting_action_needs_no_entries_and_keeps_its_turn(driver):
    driver.submit("a", payload=WITH)

    driver.act("cancel", text="needle")
    driver.act("retry")
    driver.reload()

    assert (driver.is_idle(), driver.status("a")) == (True, "pending")
    assert (lead(driver), driver.status("a")) == (1, "cancelled")


@pytest.mark.parametrize("action", ["retry", "delete"])
def test_the_search_takes_steps_in_either_direction(driver, action):
    for number in range(6):
        driver.submit(str(number), payload=(WITH, WITHOUT)[number % 2] * 1_000)
    driver.act("cancel")

    driver.act(action, text="needle")

    assert lead(driver) == 3
    assert [task.id for task in driver.listed() if task.status == "cancelled"] == ["1", "3", "5"]


def test_a_task_that_changes_during_the_search_is_checked_again(driver):
    driver.submit("stops", "starts", payload=WITH)
    token = driver.start("stops").token
    driver.act("delete", text="needle")
    found = driver.machine.answer(FindMatches())

    driver.start("starts")
    driver.fail("stops", token)
    driver.do(found)

    assert (lead(driver), left(driver)) == (0, ["starts"])
    assert not driver.do(found).is_news


def test_tasks_that_the_action_cannot_change_are_not_searched(driver):
    driver.submit("a", payload=WITH)

    started = driver.act("retry", text="needle")

    assert driver.machine.answer(GetOperation(started.operation_id)).is_finished
