"""A run that has timed out keeps its key and its limits while its worker says that it goes on."""

import pytest

from quorate.base.values.new_task import Policy
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Overlap
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Heartbeat, Leave
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    CompleteBatch,
    Fail,
    Release,
    RemoveDead,
)
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner, definition

LEASE_MS = 15_000
HEARTBEAT_MS = 5_000
TIMEOUT_MS = 2_000
ONCE = {"timeout_ms": TIMEOUT_MS, "max_attempts": 1}
# How tasks exclude each other: the settings of their queue, their options, and why they wait.
EXCLUSIONS = {
    "key": ({}, {"key": "k"}, "key"),
    "limit": ({}, {"limits": (("l", 1),)}, "limit:l"),
    "max_concurrency": ({"max_concurrency": 1}, {}, "queue"),
    "tenant_concurrency": ({"tenant_concurrency": 1}, {"tenant": "north"}, "tenant"),
}


@pytest.fixture
def driver():
    driver = FlowDriver()
    driver.worker(slots=4)
    return driver


def time_out(driver, **options):
    """Let task `a` time out under lease 1, while task `b` waits for it."""
    driver.submit("a", "b", **ONCE, **(options or {"key": "k"}))
    driver.after(TIMEOUT_MS)
    driver.heartbeat("w", 1)


@pytest.mark.parametrize("name", EXCLUSIONS)
def test_the_next_task_waits_while_the_worker_lists_the_run(driver, name):
    settings, options, reason = EXCLUSIONS[name]
    driver.limit("l", concurrency=1)
    driver.queue(**settings)
    time_out(driver, priority=4, **options)
    for _ in range(10):
        driver.after(HEARTBEAT_MS)
        assert driver.heartbeat("w", 1).lost == (1,)
    driver.machine = copy_of(driver.machine)
    waiting = driver.task("b")

    driver.heartbeat("w")

    assert (driver.status("a"), waiting.waiting_for) == ("failed", reason)
    assert "timed out" in waiting.waiting_detail
    assert driver.running() == ["b"]


def test_version_3_frees_the_key_at_the_timeout():
    driver = FlowDriver(version=3)
    driver.worker(slots=4)

    time_out(driver)

    assert driver.running() == ["b"]


def test_the_retry_of_a_task_with_a_key_waits_for_its_own_last_run(driver):
    driver.submit("a", key="k", timeout_ms=TIMEOUT_MS)
    for ms in (TIMEOUT_MS, 2 * HEARTBEAT_MS):
        driver.after(ms)
        driver.heartbeat("w", 1)
    waiting = driver.waits_for("a")

    driver.heartbeat("w")

    assert (waiting, driver.running()) == ("key", ["a"])


def test_a_task_that_excludes_nothing_is_retried_beside_its_last_run(driver):
    driver.submit("a", timeout_ms=TIMEOUT_MS)
    for ms in (TIMEOUT_MS, 2 * HEARTBEAT_MS):
        driver.after(ms)
        driver.heartbeat("w", 1)

    assert driver.running() == ["a"]


@pytest.mark.parametrize("late", [Complete("a", 1, b""), Fail("a", 1, "late"), Release("a", 1)])
def test_a_late_outcome_is_refused_but_shows_that_the_run_is_over(driver, late):
    time_out(driver)

    assert driver.do(late).refusal is Refusal.LEASE_LOST
    assert driver.running() == ["b"]


def test_a_late_result_in_a_batch_shows_that_the_run_is_over(driver):
    time_out(driver)

    assert driver.do(CompleteBatch((("a", 1, b""),))).refused == (1,)
    assert driver.running() == ["b"]


def test_an_outcome_for_another_task_does_not_end_the_run(driver):
    time_out(driver)

    driver.do(Release("b", 1))

    assert driver.running() == []


def test_a_heartbeat_that_may_be_older_than_the_lease_does_not_end_the_run(driver):
    time_out(driver)

    driver.heartbeat("w")

    assert driver.running() == []


@pytest.mark.parametrize("how", ["leaves", "is lost"])
def test_the_key_is_free_when_the_session_of_the_worker_ends(driver, how):
    driver.submit("a", "b", key="k", **ONCE)
    driver.time_out(TIMEOUT_MS)
    driver.after(1)
    driver.worker("other")

    driver.do(Leave("w")) if how == "leaves" else driver.after(LEASE_MS - 1)

    assert driver.held("other") == ["b"]


def test_the_key_is_free_if_a_live_worker_does_not_list_the_run_for_a_lease(driver):
    time_out(driver)
    driver.after(LEASE_MS - 1)
    driver.do(Heartbeat("w", (), "n1", names_leases=False))
    before, due_ms = driver.running(), driver.machine.next_deadline().cluster_ms

    driver.after(1)

    assert (before, due_ms, driver.running()) == ([], driver.cluster_ms, ["b"])


def test_a_new_leader_gives_the_worker_time_to_list_the_run_again(driver):
    time_out(driver)
    driver.after(LEASE_MS - 1)
    driver.do(BeginTerm("n2"))

    driver.after(LEASE_MS - 1)

    assert driver.running() == []


def test_the_key_stays_taken_when_all_tasks_of_the_queue_are_gone(driver):
    driver.submit("a", key="k", **ONCE)
    driver.after(TIMEOUT_MS)
    driver.heartbeat("w", 1)
    driver.do(RemoveDead("a"))
    driver.machine = copy_of(driver.machine)
    driver.submit("b", "c", key="k")
    driver.do(Cancel("b"))
    before = driver.running()

    driver.do(Release("a", 1))

    assert (before, driver.running()) == ([], ["c"])


@pytest.mark.parametrize("name", [name for name in EXCLUSIONS if name != "key"])
def test_a_limit_that_is_set_after_the_timeout_counts_the_run(driver, name):
    settings, options, _ = EXCLUSIONS[name]
    driver.limit("l", concurrency=9)
    driver.submit("a", **ONCE, **options)
    driver.after(TIMEOUT_MS)
    driver.heartbeat("w", 1)
    driver.limit("l", concurrency=1)
    driver.queue(**settings)
    driver.submit("b", **options)
    before = driver.running()

    driver.do(Release("a", 1))

    assert (before, driver.running()) == ([], ["b"])


def schedule_with_a_timeout(overlap, max_attempts):
    """A schedule whose first task has timed out under lease 1, one due time ago."""
    planner = Planner()
    planner.worker(slots=4)
    wanted = definition(overlap=overlap)
    policy = Policy(timeout_ms=TIMEOUT_MS, max_attempts=max_attempts)
    planner.do(PutSchedule("s", wanted._replace(spec=wanted.spec._replace(policy=policy))))
    planner.plan()
    planner.pass_time(MINUTE_MS)
    (first,) = planner.held()
    for ms in (TIMEOUT_MS, MINUTE_MS - TIMEOUT_MS):
        planner.pass_time(ms)
        planner.heartbeat("w", 1)
    planner.machine = copy_of(planner.machine)
    return planner, first


@pytest.mark.parametrize(
    ("overlap", "running"),
    [
        (Overlap.SKIP, (0, 0)),
        (Overlap.QUEUE, (0, 1)),
        (Overlap.REPLACE, (0, 1)),
        (Overlap.ALLOW, (1, 1)),
    ],
)
def test_a_schedule_counts_the_run_as_an_unfinished_task(overlap, running):
    planner, first = schedule_with_a_timeout(overlap, max_attempts=1)
    before = len(planner.held())

    planner.do(Release(first, 1))

    assert (before, len(planner.held())) == running


def test_the_retry_of_a_scheduled_task_does_not_overlap_its_last_run():
    planner, first = schedule_with_a_timeout(Overlap.SKIP, max_attempts=3)
    waiting = planner.task(first).waiting_for

    planner.do(Release(first, 1))

    assert (waiting, planner.held()) == ("earlier_run", [first])
