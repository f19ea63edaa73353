"""A function has its own attempts, and however it fails, the handler gets a run to see that."""

import pytest

from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.output.queries import GetOutput
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Release
from quorate.cluster.state_machine.workflows import adding
from quorate.cluster.state_machine.workflows.commands import NewStep
from quorate.cluster.state_machine.workflows.steps import step_failures, steps
from tests.cluster.state_machine.test_new_cluster import restored
from tests.cluster.state_machine.workflows.conftest import LEASE_MS, failed, saved, sleep
from tests.cluster.state_machine.workflows.functions import (
    BACKOFF,
    TIMEOUT_MS,
    FunctionDriver,
    begun,
    raised,
    undoing,
)

SHORT = BACKOFF._replace(initial_ms=100)
CUTS = pytest.mark.parametrize("cut", [FunctionDriver.time_out, FunctionDriver.kill_process])


@pytest.fixture
def driver():
    driver = FunctionDriver()
    yield driver
    driver.reload()


# Attempts that a worker reports.


@pytest.mark.parametrize(
    ("step", "count", "left_ms"),
    [
        (begun("f"), 0, None),
        (raised("f"), 1, 10_000),
        (raised("f", 3), 3, 40_000),
        (raised("f", backoff=SHORT), 1, 100),
        (raised("f", retry_after_ms=7), 1, 7),
        (raised("f", 2, counts=False), 1, 20_000),
    ],
)
def test_an_attempt_leaves_its_step_open_and_counts_once(driver, step, count, left_ms):
    driver.run(step)
    driver.reload()

    assert driver.add("a", step).is_duplicate
    assert driver.attempts("f") == ("open", count, left_ms)


@pytest.mark.parametrize("late", [begun("f"), raised("f"), sleep("f")])
def test_a_late_report_does_not_disturb_the_next_attempt(driver, late):
    driver.run(raised("f", retry_after_ms=0))
    driver.add("a", begun("f", 2))

    assert driver.add("a", late).is_duplicate


@pytest.mark.parametrize("first", [begun("f"), raised("f")])
@pytest.mark.parametrize(("last", "status"), [(saved("f"), "completed"), (failed("f"), "failed")])
def test_an_outcome_ends_the_step_for_good(driver, first, last, status):
    driver.run(first)

    driver.add("a", last)

    assert driver.add("a", raised("f", 2)).is_duplicate
    assert driver.ends("a") == {"f": status}


def test_the_event_of_a_function_that_stays_open_names_its_next_attempt(driver):
    driver.start("a")
    found = []

    for step in (begun("f"), begun("g"), raised("g"), saved("g")):
        driver.add("a", step)
        found += [(event.detail, event.attempt) for event in driver.events]

    assert found == [("f", 1), ("g", 2), ("g", None)]


def test_a_task_whose_first_function_has_begun_does_not_expire(driver):
    driver.run(begun("f"), ttl_ms=3_000)
    driver.time_out()

    driver.after(10_000)

    assert driver.status("a") == "pending"


def test_the_end_of_a_backoff_wakes_a_task_that_also_waits_for_other_steps(driver):
    driver.run(raised("f"), raised("unawaited", backoff=SHORT))
    driver.suspend("a", "f signal:go#1")
    driver.reload()

    driver.after(9_999)
    before = driver.task("a").waiting_detail
    driver.after(1)

    assert "the next attempt of 'f'" in before
    assert driver.kinds() == ["step", "ready"]
    assert (driver.status("a"), driver.attempts("f")) == ("pending", ("open", 1, None))


def test_a_task_is_not_blocked_on_a_function_that_needs_a_worker(driver):
    driver.run(begun("f"))

    assert driver.suspend("a", "signal:go#1 f").status == "pending"


def test_the_next_run_replaces_the_output_of_a_failed_attempt(driver):
    driver.run(begun("f"), begun("g"))
    driver.do(Emit("a", driver.token("a"), 0, (b"1", b"2"), steps=("f", "g")))
    driver.add("a", raised("f"), failed("g"))
    driver.blame("f", cursor=None)

    driver.start("a")

    assert driver.machine.answer(GetOutput("a")).values == (b"2",)


@pytest.mark.slow
def test_a_function_that_is_tried_without_end_keeps_few_changes(driver):
    for _ in range(300):
        driver.run(raised("f", retry_after_ms=0, counts=False))
        driver.blame("f", retry_after_ms=0, counts=False)

    assert driver.page("a").next.change < steps.SUPERSEDED_MAX  # Each round makes four.
    assert driver.attempts("f") == ("open", 0, None)


def test_the_last_step_that_fits_can_end(driver, monkeypatch):
    monkeypatch.setattr(adding, "STEPS_MAX", 1)
    driver.run(begun("f"))

    assert driver.add("a", saved("f")).status == "processing"


def test_a_restored_backup_goes_on_with_the_attempts(driver):
    driver.run(raised("f", max_attempts=2))
    driver.blame("f")
    driver.reload()

    restored(driver)
    driver.after(10_000)
    driver.run(begun("f", 2, max_attempts=2))
    driver.time_out()

    assert driver.ends("a") == {"f": "failed"}


# Runs that fail because of a function.


@pytest.mark.parametrize(
    ("fields", "status", "attempts"),
    [
        ({}, "retrying", ("open", 1, 10_000)),
        ({"retry_after_ms": 7}, "retrying", ("open", 1, 7)),
        ({"counts": False}, "retrying", ("open", 0, 10_000)),
        ({"cursor": None}, "pending", ("open", 1, 10_000)),
        ({"retry": False}, "pending", ("failed", 0, None)),
    ],
)
def test_the_failure_of_a_run_decides_anew_about_the_attempt(driver, fields, status, attempts):
    driver.run(raised("f", max_attempts=2), max_attempts=1)

    driver.blame("f", **fields)

    assert driver.blame("f", retry=False).is_duplicate
    assert (driver.status("a"), driver.attempts("f")) == (status, attempts)


def test_a_snooze_that_becomes_the_last_failure_ends_the_step(driver):
    driver.run(raised("f", counts=False), max_attempts=1)

    driver.blame("f", "e" * 1_000, exception=b"x" * 1_000)

    step = driver.steps("a")["f"]
    assert (step.status, step.error, step.exception) == ("failed", "e" * 1_000, b"x" * 1_000)


@pytest.mark.parametrize("full", ["memory", "steps"])
def test_a_final_failure_without_room_keeps_only_the_start_of_its_error(driver, monkeypatch, full):
    driver.run(raised("f"))
    if full == "memory":
        driver.fill_memory()
    else:
        monkeypatch.setattr(step_failures, "STEPS_BYTES_MAX", 1_000)

    driver.blame("f", "e" * 100_000, retry=False, exception=b"x" * 1_000)

    step = driver.steps("a")["f"]
    assert (step.status, len(step.error), step.exception) == ("failed", EVENT_ERROR_MAX, None)


@pytest.mark.parametrize("known", [(), (saved("f"),), (begun("f"),), (sleep("g"),)])
def test_only_a_function_with_a_failed_attempt_can_be_blamed(driver, known):
    driver.run(*known)

    assert driver.blame("f").refusal == "step_unknown"
    assert driver.status("a") == "processing"


def test_a_deadline_wins_against_a_backoff(driver):
    driver.run(raised("f"), sleep("deadline", 3_000))
    driver.blame("f")
    driver.reload()

    driver.after(3_000)

    assert driver.status("a") == "pending"


def test_no_step_shortens_the_backoff_of_the_handler_itself(driver):
    driver.run(raised("f"))
    driver.blame("f", cursor=None)
    driver.fail("a", driver.start("a").token)

    driver.signal("a")

    assert driver.status("a") == "retrying"


def test_a_function_that_was_cancelled_meanwhile_stays_cancelled(driver):
    driver.run(raised("f"))
    driver.do(Cancel("a"))

    driver.blame("f")

    assert (driver.status("a"), driver.ends("a")["f"]) == ("pending", "cancelled")


def test_a_limit_is_paused_for_the_backoff_of_the_function(driver):
    driver.do(SetLimit("api", LimitSettings(1)))
    driver.run(raised("f", 2, backoff=SHORT), limits=(("api", 1),))

    driver.blame("f", pause="api")

    assert driver.machine.answer(GetLimit("api")).paused_until_ms == driver.wall_ms + 200


@pytest.mark.parametrize(("is_leased_again", "status"), [(False, "failed"), (True, "open")])
def test_a_lost_worker_can_blame_a_function_until_the_next_lease(driver, is_leased_again, status):
    driver.run(raised("f"), timeout_ms=None)
    late = Fail("a", driver.token("a"), "no", retry=False, step="f")
    driver.after(LEASE_MS)
    if is_leased_again:
        driver.start("a")

    driver.do(late)

    assert driver.ends("a") == {"f": status}


# Timeouts, crashes and lost workers.


@CUTS
def test_a_run_that_is_cut_off_counts_against_the_functions_that_it_has_begun(driver, cut):
    driver.run(begun("earlier"))
    driver.do(Release("a", driver.token("a")))
    driver.run(begun("f"), begun("g", backoff=SHORT))
    driver.reload()

    cut(driver)

    found = [driver.attempts(name)[1:] for name in ("earlier", "f", "g")]
    assert (driver.status("a"), found) == ("retrying", [(0, None), (1, 10_000), (1, 100)])


@CUTS
def test_the_last_attempt_fails_the_step_and_not_the_task(driver, cut):
    driver.run(begun("f"), max_attempts=1)

    cut(driver)

    assert (driver.start("a").attempt, driver.ends("a")) == (1, {"f": "failed"})


@CUTS
def test_a_deadline_that_has_passed_during_the_run_does_not_wait_for_the_backoff(driver, cut):
    driver.run(sleep("deadline", 500), begun("f"))
    driver.after(500)

    cut(driver)

    assert driver.status("a") == "pending"


@CUTS
def test_a_cancellation_during_the_run_does_not_wait_for_the_backoff(driver, cut):
    driver.start("a", timeout_ms=TIMEOUT_MS)
    driver.do(Cancel("a"))
    driver.add("a", begun("f"))

    cut(driver)

    assert driver.status("a") == "pending"


def test_the_error_of_a_crash_is_not_copied_in_full_to_each_function(driver):
    driver.run(begun("f"), begun("g", max_attempts=1))

    driver.kill_process("e" * 100_000)

    assert [len(step.error) for step in driver.steps("a").values()] == [EVENT_ERROR_MAX] * 2


@pytest.mark.parametrize(
    ("step", "count"), [(begun("f"), 1), (begun("f", max_attempts=1), 0), (undoing(begun("f")), 0)]
)
def test_an_unexplained_timeout_counts_against_the_function_that_begins_next(driver, step, count):
    driver.run(saved("s"))
    driver.time_out()
    driver.reload()
    driver.after(10_000)

    driver.run(step)
    driver.add("a", begun("later"))

    assert (driver.attempts("f")[1], driver.attempts("later")[1]) == (count, 0)


@CUTS
def test_a_run_that_is_cut_off_between_steps_fails_the_task(driver, cut):
    driver.run(saved("s"), max_attempts=1)

    cut(driver)

    assert driver.status("a") == "failed"


def test_a_function_that_kills_its_workers_fails_and_the_task_goes_on(driver):
    losses = []

    while not losses or driver.ends("a") == {"f": "open"}:
        driver.run(begun("f"), timeout_ms=None)
        driver.after(LEASE_MS)
        losses.append(driver.page("a").has_lost_worker)

    assert losses == [True, True, False]
    assert (driver.status("a"), driver.ends("a")) == ("pending", {"f": "failed"})
    assert driver.complete("a").refusal == "lease_lost"


@pytest.mark.parametrize("steps", [[begun("f")], []], ids=["function", "stay"])
def test_the_timeout_of_the_task_waits_for_the_untimed_seconds(driver, steps):
    driver.run()
    driver.add("a", *steps, untimed_ms=5_000)
    driver.reload()

    driver.time_out(5_000 + TIMEOUT_MS - 1)
    before = driver.status("a")
    driver.time_out(1)

    assert (before, driver.status("a")) == ("processing", "retrying")


def test_a_request_that_only_cancels_a_step_can_put_off_the_timeout(driver):
    driver.run()
    driver.add("a", NewStep("nap", sleep_ms=900_000))
    driver.add("a", NewStep("nap", cancel=True), untimed_ms=5_000)

    driver.time_out(5_000 + TIMEOUT_MS - 1)

    assert driver.status("a") == "processing"


def test_the_next_run_has_the_ordinary_timeout_again(driver):
    driver.run()
    driver.add("a", begun("f"), untimed_ms=5_000)
    driver.do(Release("a", driver.token("a")))
    driver.start("a")

    driver.time_out()

    assert driver.status("a") == "retrying"
