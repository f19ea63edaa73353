"""A timeout counts only when the worker confirms it."""

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Leave
from quorate.cluster.state_machine.tasks.commands import Fail, Release
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

TIMEOUT_MS = 1_000
PATIENT = Heartbeat("w", (1,), "n1", overrun_ms=10_000)


def past_timeout(driver):
    driver.worker(runs_steps=True)
    # One attempt as a node's default, with which a task that is cut off runs again.
    driver.submit(
        "a", timeout_ms=TIMEOUT_MS, max_attempts=1, left_out=LEFT_OUT_BITS["max_attempts"]
    )
    driver.after(TIMEOUT_MS)
    return driver


@pytest.fixture
def overdue(driver):
    return past_timeout(driver)


def outcome(driver):
    task = driver.task("a")
    return task.status, task.attempts, task.error


def test_at_its_deadline_a_run_keeps_its_lease_and_its_worker_is_told(overdue):
    (event,) = overdue.events

    assert (event.kind, event.worker_id, event.lease_token) == ("overdue", "w", 1)
    assert outcome(overdue) == ("processing", 0, None)


def test_a_heartbeat_that_still_names_the_lease_makes_the_timeout_count(overdue):
    renewed = overdue.heartbeat("w", 1)

    assert (renewed.lost, renewed.overdue) == ((1,), ())
    assert outcome(overdue) == ("failed", 1, "timeout")


def test_a_worker_can_ask_for_time_to_stop_the_handler(overdue):
    overdue.after(9_999)
    overdue.machine = copy_of(overdue.machine)
    before = overdue.do(PATIENT)
    overdue.after(1)

    after = overdue.do(PATIENT)

    assert (before.overdue, before.lost, after.overdue, after.lost) == ((1,), (), (), (1,))


def test_a_late_result_completes_the_task(overdue):
    overdue.do(PATIENT)

    assert overdue.complete("a", 1).status == "completed"


def test_a_worker_can_report_the_timeout(overdue):
    overdue.do(Fail("a", 1, "timeout", has_crashed=True))

    assert outcome(overdue) == ("failed", 1, "timeout")


@pytest.mark.parametrize("end", ["killed", "never read", "returned", "left"])
def test_a_timeout_that_no_worker_confirms_costs_no_attempt(overdue, end):
    overdue.after(15_000 if end == "killed" else 5_000)
    commands = {
        "never read": Heartbeat("w", (), "n1"),
        "returned": Release("a", 1),
        "left": Leave("w"),
    }

    if end in commands:
        overdue.do(commands[end])

    assert overdue.task("a").attempts == 0
    assert "released" in overdue.kinds()


def test_a_step_that_is_saved_late_begins_a_new_timeout(overdue):
    overdue.do(AddSteps("a", 1, (NewStep("a#1", b"1"),)))
    overdue.after(TIMEOUT_MS - 1)

    assert overdue.heartbeat("w", 1).lost == ()


def test_the_end_of_maintenance_begins_a_new_timeout(overdue):
    overdue.do(BeginMaintenance())
    overdue.do(EndMaintenance())

    assert overdue.heartbeat("w", 1).lost == ()


@pytest.mark.parametrize("version", [2, 10])
def test_under_released_rules_the_clock_ends_the_run(version):
    assert outcome(past_timeout(Driver(version))) == ("failed", 1, "timeout")
