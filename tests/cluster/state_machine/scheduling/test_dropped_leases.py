"""A task whose leases are always dropped becomes a dead letter, and no other task does."""

import pytest

from quorate.base.values.rule_versions import DROPPED_LEASES_FROM
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Drain,
    Heartbeat,
    Leave,
    Offer,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, Release, Retry
from tests.cluster.state_machine.conftest import Driver

HEARTBEAT_MS = 5_000


def drop(driver, times=1, task_id="a", worker_id="w", named=()):
    """Send punctual heartbeats without the task's lease, until so many of its leases have ended."""
    for _ in range(times):
        token = driver.token(task_id)
        while (task_id, token) in [(each.task_id, each.token) for each in driver.leases(worker_id)]:
            driver.after(HEARTBEAT_MS)
            driver.heartbeat(worker_id, *named)


@pytest.fixture
def _nine_dropped(driver):
    driver.worker()
    driver.submit("a")
    drop(driver, 9)


@pytest.mark.usefixtures("_nine_dropped")
def test_the_tenth_dropped_lease_makes_a_dead_letter_that_says_why(driver):
    assert (driver.task("a").status, driver.task("a").attempts) == ("processing", 0)

    drop(driver)

    task = driver.task("a")
    assert (task.status, task.deliveries) == ("failed", 10)
    assert task.error.startswith("workers dropped 10 leases of this task in a row")


def test_earlier_rules_count_no_drops():
    driver = Driver(DROPPED_LEASES_FROM - 1)
    driver.worker()
    driver.submit("a")

    drop(driver, 11)

    assert driver.task("a").status == "processing"


@pytest.mark.usefixtures("_nine_dropped")
@pytest.mark.parametrize(
    "other_end",
    [
        lambda driver: driver.do(Release("a", driver.token("a"))),
        lambda driver: (driver.do(Leave("w")), driver.worker()),
        lambda driver: (driver.do(Cancel("a")), drop(driver), driver.do(Retry("a"))),
        lambda driver: (drop(driver), driver.do(Retry("a"))),
    ],
)
def test_any_other_end_of_a_lease_begins_the_count_again(driver, other_end):
    other_end(driver)

    drop(driver, 9)
    assert driver.task("a").status == "processing"
    drop(driver)
    assert driver.task("a").status == "failed"


@pytest.mark.usefixtures("_nine_dropped")
def test_a_task_that_was_asked_to_stop_ends_as_cancelled(driver):
    driver.do(Cancel("a"))

    drop(driver)

    assert driver.task("a").status == "cancelled"


@pytest.mark.usefixtures("_nine_dropped")
@pytest.mark.parametrize("trouble", ["blocked", "stopping", "silent"])
def test_a_worker_that_is_stalled_or_stopping_makes_no_dead_letter(driver, trouble):
    if trouble == "silent":  # Its session is extended, because its newest lease is young.
        driver.after(HEARTBEAT_MS)
        driver.do(Offer("w", 2, 1, is_standing=True))
        driver.machine.state.tables.workers["w"].is_silent = True
    if trouble == "stopping":
        driver.do(Drain("w", is_stopping=True))
    for _ in range(3):
        driver.after(HEARTBEAT_MS)
        driver.do(Heartbeat("w", (), "n1", blocked_slots=int(trouble == "blocked")))

    assert driver.task("a").status in ("pending", "processing")


def test_a_worker_that_reads_each_lease_only_after_its_next_heartbeat_keeps_the_second(driver):
    driver.worker()
    driver.submit("a")
    read = ()

    for _ in range(30):
        arrived = driver.token("a")
        driver.after(2 * HEARTBEAT_MS)
        driver.heartbeat("w", *read)
        read = (arrived,)

    assert (driver.task("a").status, driver.task("a").deliveries) == ("processing", 2)


def test_prefetched_leases_do_not_count(driver):
    driver.register()
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("t", 5),)))
    driver.submit("running", *(f"short-{number}" for number in range(12)), "a", type="t")

    for _ in range(12):  # Each report lets the worker prefetch again.
        driver.complete(driver.held()[0])
        driver.do(Offer("w", driver.index, 1, is_standing=True, ahead=(("t", 20),)))
        if "a" in driver.held()[1:]:
            drop(driver, named=[lease.token for lease in driver.leases()[:-1]])

    assert driver.task("a").deliveries >= 11
    assert driver.task("a").status != "failed"


@pytest.mark.parametrize(("age_ms", "deliveries"), [(2_999, 1), (3_000, 2)])
def test_a_short_lease_outlasts_the_stalls_that_its_worker_cannot_notice(age_ms, deliveries):
    driver = Driver()
    driver.do(BeginTerm("n1", lease_ms=3_000, heartbeat_ms=1_000))
    driver.worker()
    driver.submit("a")
    driver.after(age_ms)

    driver.heartbeat("w")

    assert driver.task("a").deliveries == deliveries
