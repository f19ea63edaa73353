"""A retry prefers a worker on which its task has not failed. Only a last attempt waits for one."""

import random

import pytest

from quorate.base.values.new_task import Backoff
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.tasks.commands import Fail, Retry
from tests.cluster.state_machine.read_only.problems.sites import Site
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver

SOON = Backoff(initial_ms=1, max_ms=1, jitter_thousandths=0)


def with_a_busy_worker(version=NEWEST_VERSION, **options):
    """The task `a` runs on `idle`, which is less loaded than `busy` even then."""
    driver = WorkflowDriver(version)
    driver.worker("busy", slots=2)
    driver.submit("long")
    driver.worker("idle", slots=9)
    driver.submit("a", backoff=SOON, **options)
    return driver


def next_worker(driver, **fields):
    driver.do(Fail("a", driver.token("a"), "down", **fields))
    driver.reload()
    driver.after(1)
    return driver.task("a").worker_id


@pytest.mark.parametrize(
    ("version", "fields", "worker"),
    [
        (NEWEST_VERSION, {}, "busy"),
        (9, {}, "idle"),
        (NEWEST_VERSION, {"retry_after_ms": 1}, "idle"),
        (NEWEST_VERSION, {"counts": False}, "idle"),
    ],
)
def test_only_a_failure_sends_the_retry_to_another_worker(version, fields, worker):
    assert next_worker(with_a_busy_worker(version), **fields) == worker


def test_a_timeout_counts_as_a_failure():
    driver = with_a_busy_worker(timeout_ms=5)
    driver.after(2)
    driver.heartbeat("idle", driver.token("a"))
    driver.time_out(3)
    driver.after(1)

    assert driver.task("a").worker_id == "busy"


def test_a_retry_does_not_wait_for_another_worker():
    driver = with_a_busy_worker()
    driver.submit(*"bcdefg")

    assert (len(driver.held("busy")), next_worker(driver)) == (2, "idle")


def test_a_worker_that_could_not_start_the_task_comes_after_one_on_which_it_has_failed():
    driver = with_a_busy_worker()

    assert next_worker(driver) == "busy"
    assert next_worker(driver, started=False, retry_after_ms=1) == "idle"


def test_only_the_last_three_workers_are_avoided():
    driver = WorkflowDriver()
    for name in "wxyz":
        driver.worker(name)
    driver.submit("a", backoff=SOON, max_attempts=9)

    assert [next_worker(driver) for _ in range(5)] == [*"xyzwx"]
    assert len(driver.machine.state.tables.tasks["a"].run.failed_on) == 3


def test_a_dead_letter_that_is_retried_avoids_no_worker():
    driver = with_a_busy_worker(max_attempts=1)
    driver.fail("a")
    driver.do(Retry("a"))

    assert driver.task("a").worker_id == "idle"


def dead_letters(version, pairs, seed):
    """200 tasks arrive at random, at half the capacity of the healthy workers."""
    site, rng = Site(version), random.Random(seed)
    for number in range(pairs):
        site.worker(f"broken{number}", slots=10)
        site.worker(f"sound{number}", slots=10)
    site.handler = lambda _, worker: {"error": "down"} if "broken" in worker else 1
    for _ in range(200):
        gap = max(0.001, rng.expovariate(5 * pairs))
        site.run(gap, step=gap)
        site.submit()
    site.run(60, step=0.25)
    return len(list(site.tables.dead))


@pytest.mark.slow
@pytest.mark.parametrize("pairs", [1, 2])
def test_broken_workers_cause_no_dead_letters_while_the_others_have_room(pairs):
    assert dead_letters(9, pairs, seed=1) > 20
    assert dead_letters(NEWEST_VERSION, pairs, seed=1) == 0
