"""Tasks with the same key run one at a time, in the order they became due."""

import pytest

from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, RemoveDead, Retry

LEASE_MS = 15_000  # That of the driver's state machine.
RETRY_DELAY_MS = 10_000  # At least the default delay before the first retry.


def test_tasks_of_a_key_run_one_at_a_time_in_order(driver):
    driver.submit("a1", "a2", "a3", key="a")
    driver.worker(slots=9)

    for task_id in ("a1", "a2", "a3"):
        assert driver.running() == [task_id]
        driver.complete(task_id)


def test_a_key_does_not_hold_up_other_tasks(driver):
    driver.submit("a1", "a2", key="a")
    driver.submit("b1", key="b")
    driver.submit("free")
    driver.worker(slots=9)

    assert driver.running() == ["a1", "b1", "free"]


def test_a_waiting_task_names_the_task_that_has_its_key(driver):
    driver.submit("a1", "a2", "a3", key="a")
    driver.worker(slots=9)

    assert driver.waits_for("a3") == "key"
    assert driver.task("a3").waiting_detail == "task a1, which is processing, has the key 'a'"


def test_the_same_key_in_another_queue_is_another_key(driver):
    driver.submit("a", key="k")
    driver.submit("b", key="k", queue="other")
    driver.worker(slots=2, queues=("default", "other"))

    assert driver.running() == ["a", "b"]


def test_priority_does_not_change_the_order_within_a_key(driver):
    driver.submit("first", key="k", priority=0)
    driver.submit("urgent", key="k", priority=9)
    driver.worker(slots=2)

    assert driver.running() == ["first"]


def test_a_task_that_waits_for_its_retry_keeps_its_key(driver):
    driver.submit("a", "b", key="k")
    driver.worker(slots=2)

    driver.fail("a")

    assert (driver.status("a"), driver.running()) == ("retrying", [])
    driver.after(RETRY_DELAY_MS)
    assert driver.running() == ["a"]


def test_a_task_for_later_joins_the_order_when_it_is_due(driver):
    driver.submit("later", key="k", delay_ms=5_000)
    driver.submit("now", key="k")
    driver.worker(slots=2)

    assert driver.running() == ["now"]
    driver.after(5_000)
    driver.submit("after", key="k")
    driver.complete("now")
    assert driver.running() == ["later"]


@pytest.mark.parametrize("end", [Cancel("a"), DeleteTask("a")], ids=["cancelled", "deleted"])
def test_the_key_passes_on_when_a_waiting_task_ends(driver, end):
    driver.submit("a", "b", key="k")

    driver.do(end)
    driver.worker(slots=2)

    assert driver.running() == ["b"]


def cancel_and_stop(driver):
    driver.do(Cancel("a"))
    driver.fail("a")  # The worker reports that the handler has stopped.


@pytest.mark.parametrize(
    ("end", "status"),
    [
        (lambda driver: driver.complete("a"), "completed"),
        (lambda driver: driver.fail("a", retry=False), "failed"),
        (cancel_and_stop, "cancelled"),
    ],
)
def test_the_key_passes_on_when_a_running_task_ends(driver, end, status):
    driver.submit("a", "b", key="k")
    driver.worker(slots=2)

    end(driver)

    assert (driver.status("a"), driver.running()) == (status, ["b"])


def test_a_released_task_keeps_its_place(driver):
    driver.submit("a", "b", key="k")
    driver.worker("w")
    driver.do(Leave("w"))
    driver.worker("v")

    assert driver.held("v") == ["a"]


def test_a_failed_task_can_hold_its_key_until_it_is_retried(driver):
    driver.submit("a", "b", key="k", holds_key=True)
    driver.worker()
    driver.fail("a", retry=False)

    assert driver.running() == []
    assert (
        driver.task("b").waiting_detail
        == "task a, which is failed, has the key 'k' until it is retried or deleted"
    )
    driver.do(Retry("a"))
    assert driver.running() == ["a"]
    driver.complete("a")
    assert driver.running() == ["b"]


def test_a_failed_task_can_hold_its_key_until_it_is_removed(driver):
    driver.submit("a", "b", key="k", holds_key=True)
    driver.worker()
    driver.fail("a", retry=False)

    driver.do(RemoveDead("a"))

    assert driver.running() == ["b"]


def test_a_task_that_expires_in_line_lets_the_next_one_run(driver):
    driver.submit("a", key="k", ttl_ms=1_000)
    driver.submit("b", key="k")
    driver.after(2_000)
    driver.worker()

    assert (driver.status("a"), driver.running()) == ("expired", ["b"])


def test_a_retried_task_joins_the_end_of_the_line(driver):
    driver.submit("a", "b", "c", key="k")
    driver.worker()
    driver.fail("a", retry=False)

    driver.do(Retry("a"))

    assert driver.work_off() == ["b", "c", "a"]


def test_the_task_of_a_lost_worker_keeps_its_key(driver):
    driver.submit("a", "b", key="k")
    driver.worker("w")
    driver.after(LEASE_MS + 1)  # "w" sends no heartbeat, so it is lost.
    driver.worker("v", slots=2)

    assert (driver.session("w").status, driver.held("v")) == ("lost", ["a"])
