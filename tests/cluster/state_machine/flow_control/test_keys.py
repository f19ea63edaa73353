"""Tasks with the same key run one at a time, in the order they became due."""

import pytest

from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, RemoveDead, Retry


def test_tasks_of_a_key_run_one_at_a_time_in_order(driver):
    driver.submit("a1", "a2", "a3", key="a")
    driver.submit("b1", key="b")
    driver.submit("free")
    driver.worker(slots=9)

    assert driver.running() == ["a1", "b1", "free"]
    assert driver.waits_for("a2") == "key"
    assert driver.task("a3").waiting_detail == "task a1, which is processing, has the key 'a'"
    driver.complete("a1")
    assert driver.running() == ["b1", "free", "a2"]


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
    driver.after(10_000)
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


@pytest.mark.parametrize("end", [Cancel, lambda _: Leave("w")])
def test_the_key_passes_on_whatever_ends_the_task(driver, end):
    driver.submit("a", "b", key="k")

    driver.do(end("a")) if end is Cancel else driver.do(Cancel("a"))
    driver.worker()

    assert driver.running() == ["b"]


def test_a_released_task_keeps_its_place(driver):
    driver.submit("a", "b", key="k")
    driver.worker("w")
    driver.do(Leave("w"))
    driver.worker("v")

    assert driver.held("v") == ["a"]


def test_a_failed_task_lets_the_next_one_run(driver):
    driver.submit("a", "b", key="k")
    driver.worker()

    driver.fail("a", retry=False)

    assert driver.running() == ["b"]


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
    driver.after(20_000)
    driver.after(20_000)
    driver.worker("v", slots=2)
    driver.after(0)

    assert driver.held("v") == ["a"]
