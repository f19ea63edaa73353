"""A prefetched task has its whole timeout, and loses no attempt unless it has started."""

import pytest

from quorate.base.values.new_task import Policy
from quorate.base.values.rule_versions import TIMEOUTS_PREFETCHED_FROM
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Offer
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from tests.cluster.state_machine.conftest import Driver

LEASE_MS, HEARTBEAT_MS, TIMEOUT_MS = 15_000, 5_000, 30_000


def prefetch(driver, *, timeout_ms=TIMEOUT_MS, asks=True):
    """Let a worker with one slot run `running`, and ask for `waiting`."""
    driver.register(runs_steps=True)
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("t", 5),), ahead_timeouts=asks))
    driver.submit("first", "running", type="t")
    driver.submit("waiting", type="t", policy=Policy(timeout_ms=timeout_ms))
    driver.complete("first")


def run_for(driver, ms):
    for step_ms in (*[HEARTBEAT_MS] * (ms // HEARTBEAT_MS), ms % HEARTBEAT_MS):
        driver.after(step_ms)
        driver.heartbeat("w", *(lease.token for lease in driver.leases()))


@pytest.mark.parametrize(
    ("options", "is_prefetched"),
    [
        ({}, True),
        ({"timeout_ms": 2 * LEASE_MS - 1}, False),
        ({"asks": False}, False),
    ],
)
def test_only_a_long_timeout_is_prefetched_and_only_on_request(driver, options, is_prefetched):
    prefetch(driver, **options)

    assert ("waiting" in driver.held()) == is_prefetched


def test_earlier_rules_prefetch_no_task_with_a_timeout():
    driver = Driver(TIMEOUTS_PREFETCHED_FROM - 1)

    prefetch(driver)

    assert driver.held() == ["running"]


def test_it_times_out_one_second_later_than_another_task(driver):
    prefetch(driver)
    driver.complete("running")

    run_for(driver, TIMEOUT_MS + 999)
    assert driver.task("waiting").status == "processing"
    driver.time_out(1)
    assert (driver.task("waiting").error, driver.task("waiting").attempts) == ("timeout", 1)


def test_a_step_starts_its_timeout_before_any_heartbeat(driver):
    prefetch(driver)
    driver.complete("running")
    driver.after(2_000)

    driver.do(AddSteps("waiting", driver.token("waiting"), (NewStep("a#1", b"1"),)))

    run_for(driver, TIMEOUT_MS - 1)
    assert driver.task("waiting").status == "processing"
    driver.time_out(1)
    assert driver.task("waiting").error == "timeout"


@pytest.mark.parametrize("has_slot", [False, True])
def test_it_loses_no_attempt_if_its_worker_dies_with_one_leader_after_another(driver, has_slot):
    prefetch(driver)
    if has_slot:
        driver.complete("running")

    for _ in range(5):
        driver.after(LEASE_MS - 1)
        driver.do(BeginTerm("n2"))
    assert driver.task("waiting").status == "processing"
    driver.after(LEASE_MS)

    assert (driver.task("waiting").status, driver.task("waiting").attempts) == ("pending", 0)


def test_a_heartbeat_that_does_not_name_it_starts_no_timeout(driver):
    prefetch(driver)

    for _ in range(10):
        driver.after(HEARTBEAT_MS - 1)
        driver.heartbeat("w", driver.token("running"))

    assert (driver.task("waiting").status, driver.task("waiting").attempts) == ("pending", 0)


def test_the_end_of_maintenance_does_not_start_its_timeout(driver):
    prefetch(driver)

    driver.do(BeginMaintenance())
    driver.do(EndMaintenance())

    assert driver.machine.state.task("waiting").run.awaits_start
