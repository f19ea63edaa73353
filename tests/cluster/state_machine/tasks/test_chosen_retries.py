"""A worker chooses when a task runs again, and whether the run counts as an attempt."""

import pytest

from quorate.base.values.new_task import Backoff
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail
from quorate.cluster.state_machine.tasks.queries import ListDurations
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver

BACKOFF = Backoff(initial_ms=1_000, jitter_thousandths=0)


@pytest.fixture
def driver():
    driver = FlowDriver()
    driver.worker()
    return driver


def report(driver, task_id="a", why="busy", **fields):
    return driver.do(Fail(task_id, driver.token(task_id), why, **fields))


@pytest.mark.parametrize("fields", [{}, {"counts": False}, {"started": False}], ids=str)
def test_the_task_runs_again_exactly_after_the_chosen_delay(driver, fields):
    driver.submit("a")

    report(driver, retry_after_ms=7_000, **fields)

    driver.after(6_999)
    assert driver.status("a") == "retrying"
    driver.after(1)
    assert driver.status("a") == "processing"


def test_a_chosen_delay_still_uses_an_attempt(driver):
    driver.submit("a", max_attempts=2)

    report(driver, retry_after_ms=0)
    report(driver, retry_after_ms=0)

    assert (driver.status("a"), driver.task("a").attempts) == ("failed", 2)


def test_a_snooze_uses_no_attempt_and_is_no_failure(driver):
    driver.submit("a", max_attempts=1)

    for _ in range(3):
        report(driver, retry_after_ms=0, counts=False, exception=b"e")

    task, (lease,) = driver.task("a"), driver.leases()
    assert driver.kinds() == ["snoozed", "ready", "leased"]
    assert (task.attempts, task.error, task.exceptions) == (0, None, ())
    assert (lease.attempt, lease.deliveries, lease.max_attempts) == (1, 4, 1)
    assert driver.session().attempts_failed == 0
    (counted,) = driver.machine.answer(ListDurations())
    assert (counted.failed_ever, sum(counted.ran[1])) == (0, 0)


def test_a_snooze_keeps_the_error_of_the_last_failure_and_says_why_it_waits(driver):
    driver.submit("a", backoff=BACKOFF)
    driver.fail("a")
    assert driver.waits_for("a") is None
    driver.after(1_000)

    report(driver, counts=False)

    driver.machine = copy_of(driver.machine)
    task = driver.task("a")
    assert (task.error, task.waiting_for) == ("broken", "snooze")
    assert task.waiting_detail == "its handler asked to run again later: busy"
    assert task.retry_at_ms == driver.wall_ms + 2_000  # The backoff of the second attempt.


@pytest.mark.parametrize("delay_ms", [0, 60_000])
def test_the_ttl_ends_a_task_that_snoozes(driver, delay_ms):
    driver.submit("a", ttl_ms=2_000)
    driver.after(1_000)
    report(driver, retry_after_ms=delay_ms, counts=False)

    driver.after(1_000)
    report(driver, retry_after_ms=delay_ms, counts=False)

    assert driver.status("a") == "expired"


def test_a_task_that_was_asked_to_stop_is_cancelled_instead_of_snoozed(driver):
    driver.submit("a")
    driver.do(Cancel("a"))

    report(driver, counts=False)

    assert (driver.status("a"), driver.task("a").error) == ("cancelled", None)


def test_a_snoozed_task_keeps_its_key(driver):
    driver.submit("a", "b", key="k", tenant="acme")
    assert [(lease.key, lease.tenant) for lease in driver.leases()] == [("k", "acme")]

    report(driver, counts=False)

    assert (driver.running(), driver.waits_for("b")) == ([], "key")


def test_a_repeated_snooze_changes_nothing(driver):
    driver.submit("a")
    report(driver, retry_after_ms=5_000, counts=False)
    due_ms = driver.task("a").retry_at_ms
    driver.after(1_000)

    assert report(driver, retry_after_ms=5_000, counts=False).is_duplicate
    assert driver.task("a").retry_at_ms == due_ms


@pytest.mark.parametrize("fields", [{"retry_after_ms": 0}, {"counts": False}, {"pause": "api"}])
def test_older_rules_refuse_a_chosen_retry(fields):
    driver = FlowDriver(3)
    driver.worker()
    driver.submit("a")

    assert report(driver, **fields).refusal == "upgrade_pending"
    assert driver.status("a") == "processing"
