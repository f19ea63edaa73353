"""What a worker has left to do: which tasks are due, and why the others are not."""

import pytest

from quorate.cluster.state_machine.read_only.problems.remaining import CountRemaining
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.scheduling.commands import PauseQueue
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows.commands import NewAttempt, NewStep
from tests.cluster.state_machine.read_only.problems.test_counts import HOUR_MS, counted, fail
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, sleep

WORK = "work"


@pytest.fixture
def driver():
    return WorkflowDriver()


def left(driver, ahead_ms=0):
    found = counted(driver.machine, CountRemaining("w", ahead_ms))
    return WORK if found.has_work else dict(found.counts)


def test_a_worker_has_work_until_its_task_has_ended(driver):
    driver.worker()
    driver.submit("a")
    running = left(driver)
    driver.complete("a")

    assert (running, left(driver)) == (WORK, {})


def test_tasks_of_other_types_queues_and_tags_do_not_count(driver):
    driver.worker(types=("t",))
    driver.submit("a", type="other")
    driver.submit("b", queue="other")
    driver.submit("c", requires=("gpu",))

    assert left(driver) == {}


def test_a_task_behind_a_rate_limit_is_due(driver):
    driver.queue(rate=Rate(1, HOUR_MS))
    driver.worker()
    driver.submit("a", "b")
    driver.complete("a")

    assert (driver.status("b"), left(driver)) == ("pending", WORK)


def test_a_task_that_its_limit_can_never_admit_is_not_due(driver):
    driver.limit("api", concurrency=2)
    driver.submit("a", limits=(("api", 2),))
    driver.limit("api", concurrency=1)
    driver.worker()

    assert left(driver) == {"over_limit": 1}


def test_a_task_whose_limit_does_not_exist_is_not_due(driver):
    driver.worker()
    driver.submit("a", limits=(("api", 1),))

    assert left(driver) == {"over_limit": 1}


def test_tasks_behind_the_key_of_a_failed_task_are_not_due(driver):
    driver.worker()
    driver.submit("a", "b", key="k", holds_key=True)
    driver.fail("a", retry=False)

    assert left(driver) == {"behind_key": 1}


def test_a_retry_is_due_at_its_time_even_before_the_leader_has_logged_that(driver):
    driver.worker()
    driver.submit("a", "b", key="k")
    fail(driver, "a")

    assert left(driver) == {"retrying": 1, "behind_key": 1}
    assert left(driver, 2 * HOUR_MS) == WORK


def test_a_delayed_task_is_due_at_its_time(driver):
    driver.worker()
    driver.submit("a", delay_ms=1_000)

    assert (left(driver, 999), left(driver, 1_000)) == ({"delayed": 1}, WORK)


def test_a_sleeping_workflow_is_due_at_the_end_of_its_sleep(driver):
    driver.block("flow", sleep("nap", 1_000))
    driver.worker(runs_steps=True, replay=driver.replay)

    assert (left(driver, 999), left(driver, 1_000)) == ({"blocked": 1}, WORK)


def test_a_worker_that_has_left_is_unknown(driver):
    assert not counted(driver.machine, CountRemaining("w")).is_known


def test_tasks_of_a_paused_queue_or_limit_are_not_due(driver):
    driver.limit("api", concurrency=1)
    driver.start("first", limits=(("api", 1),))
    driver.do(Fail("first", driver.token("first"), "429", retry_after_ms=HOUR_MS, pause="api"))
    driver.submit("a", limits=(("api", 1),))
    driver.do(PauseQueue("other"))
    driver.submit("b", queue="other")
    driver.worker(types=("t",), queues=("default", "other"))

    assert left(driver) == {"paused": 2}


def test_a_step_that_waits_for_a_rate_is_due(driver):
    driver.limit("api", rate=Rate(1, HOUR_MS))
    attempt = NewAttempt(limits=(("api", 1),))
    driver.start("run")
    driver.add("run", NewStep("a#1", attempt=attempt), NewStep("b#1", attempt=attempt))
    driver.add("run", NewStep("a#1", b"1"))
    driver.suspend("run", "b#1")
    driver.worker(runs_steps=True, replay=driver.replay)

    assert (driver.status("run"), left(driver)) == ("blocked", WORK)


def test_a_task_that_waits_for_another_is_not_due(driver):
    driver.submit("a", queue="other")
    driver.submit("b", depends_on=("a",))
    driver.worker(runs_steps=True, replay=driver.replay)

    assert left(driver) == {"blocked": 1}
