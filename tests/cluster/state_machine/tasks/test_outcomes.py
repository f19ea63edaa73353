"""How a run ends and reports progress."""

import pytest

from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Complete,
    CompleteBatch,
    Fail,
    Release,
    Report,
)
from tests.cluster.state_machine.conftest import Driver


@pytest.fixture
def running(driver):
    """A driver whose task `a` runs under lease 1."""
    driver.worker()
    driver.submit("a")
    return driver


def test_a_completed_task_has_its_result(running):
    running.complete("a", result=b"42")

    task = running.task("a")
    assert (task.status, task.result, task.worker_id) == ("completed", b"42", "w")
    assert task.finished_at_ms == 1_000_000


def test_a_completion_counts_for_its_worker(running):
    running.complete("a")

    assert running.session().tasks_processed == 1


def test_a_repeated_completion_is_answered_as_before(running):
    running.complete("a", result=b"first")

    reply = running.complete("a", result=b"second")

    assert reply == Accepted("a", TaskStatus.COMPLETED, is_duplicate=True)
    assert running.task("a").result == b"first"


def test_a_completion_forgets_earlier_failures(running):
    running.fail("a")
    running.after(10_000)
    running.complete("a")

    assert (running.task("a").error, running.task("a").attempts) == (None, 1)


@pytest.mark.parametrize(
    "command",
    [
        Complete("a", 7, b""),
        Fail("a", 7, ""),
        Release("a", 7),
        Report("a", 7, b""),
    ],
)
def test_a_token_that_was_never_given_changes_nothing(running, command):
    reply = running.do(command)

    assert reply[:2] == (Refusal.LEASE_LOST, "lease 7 on task a was never given")
    assert running.status("a") == "processing"


@pytest.mark.parametrize(
    "command",
    [
        Complete("x", 1, b""),
        Fail("x", 1, ""),
        Release("x", 1),
        Report("x", 1, b""),
    ],
)
def test_an_unknown_task_is_refused(running, command):
    reply = running.do(command)

    assert reply.refusal is Refusal.TASK_UNKNOWN
    assert reply.detail == "task x is not known: never submitted, or removed since"


def test_a_task_that_was_never_leased_has_no_token(driver):
    driver.submit("a")

    assert driver.complete("a", 1).detail == "lease 1 on task a was never given"


def test_a_superseded_token_cannot_complete_the_task(running):
    running.do(Release("a", 1))

    reply = running.complete("a", 1)

    assert reply.detail == "lease 1 on task a was superseded by lease 2"
    assert running.status("a") == "processing"


def test_a_repeated_failure_is_answered_as_before(running):
    running.fail("a", 1)

    reply = running.fail("a", 1)

    assert reply == Accepted("a", TaskStatus.RETRYING, is_duplicate=True)
    assert running.task("a").attempts == 1


def test_a_repeated_failure_is_known_while_the_task_runs_again(running):
    running.fail("a", 1)
    running.after(10_000)

    assert running.fail("a", 1) == Accepted("a", TaskStatus.PROCESSING, is_duplicate=True)


def test_a_failed_run_cannot_be_completed_afterwards(running):
    running.fail("a", 1)

    assert running.complete("a", 1).detail == "lease 1 on task a has ended: the task is retrying"


def test_a_completed_run_cannot_fail_afterwards(running):
    running.complete("a", 1)

    assert running.fail("a", 1).detail == "lease 1 on task a has ended: the task is completed"


def test_a_released_task_is_neither_attempted_nor_failed(running):
    running.do(Release("a", 1))

    task = running.task("a")
    assert (task.attempts, task.deliveries, task.lease_token) == (0, 2, 2)


def test_a_release_ends_a_row_of_lost_workers(driver):
    driver.submit("a")
    for worker_id in ("u", "v"):
        driver.worker(worker_id)
        driver.after(15_000)
    driver.register("w")
    driver.do(Offer("w", 1, 1, is_standing=False))
    driver.do(Release("a", driver.token("a")))
    driver.worker("x")
    driver.after(15_000)

    assert driver.status("a") == "pending"


def test_progress_is_replaced_by_newer_progress(running):
    running.do(Report("a", 1, b"1"))
    running.do(Report("a", 1, b"2"))

    assert running.task("a").progress == b"2"
    assert running.kinds() == ["progress"]


def test_repeated_progress_is_no_event(running):
    running.do(Report("a", 1, b"1"))

    reply = running.do(Report("a", 1, b"1"))

    assert (reply.is_duplicate, running.kinds()) == (True, [])


@pytest.mark.parametrize(
    "end", [Release("a", 1), Fail("a", 1, "broken")], ids=["released", "failed"]
)
def test_a_new_run_finds_what_the_last_one_told(running, end):
    running.do(Report("a", 1, b"1", "json"))
    running.do(end)
    running.after(10_000)

    (lease,) = running.leases()
    assert (lease.token, lease.progress, lease.progress_content_type) == (2, b"1", "json")


def test_under_the_first_rules_a_new_run_begins_without_progress():
    driver = Driver(1)
    driver.worker()
    driver.submit("a")
    driver.do(Report("a", 1, b"1"))
    driver.do(Release("a", 1))

    assert driver.task("a").progress is None


def test_a_run_of_which_nothing_was_told_has_no_progress(running):
    assert [lease.progress for lease in running.leases()] == [None]


def test_a_worker_is_told_which_argument_the_data_is(running):
    running.complete("a", 1)
    running.submit("b", argument="url")

    assert [lease.argument for lease in running.leases()] == ["url"]


def test_a_worker_is_told_how_often_the_task_did_not_fit(running):
    running.fail("a", 1, started=False)
    running.after(10_000)

    assert [lease.failed_starts for lease in running.leases()] == [1]


def test_a_worker_learns_how_long_a_traced_task_has_waited(running):
    running.submit("b", traceparent="00-1", priority=7)
    running.after(2_000)
    running.complete("a", 1)

    (lease,) = running.leases()
    assert lease.waited_ms == 2_000


def test_a_worker_that_is_not_there_has_no_leases(running):
    assert running.leases("nobody") == ()


def test_a_lost_worker_cannot_release_or_report(running):
    running.after(15_000)

    assert running.do(Release("a", 1)).refusal is Refusal.LEASE_LOST
    assert running.do(Report("a", 1, b"1")).refusal is Refusal.LEASE_LOST


def test_a_batch_of_valid_results_refuses_none(driver):
    driver.worker(slots=2)
    driver.submit(*"ab")

    reply = driver.do(CompleteBatch((("a", 1, b"1"), ("b", 2, b"2")), "json"))

    assert (reply.refused, driver.held()) == ((), [])


def test_a_batch_accepts_valid_and_repeated_results_and_names_the_others(driver):
    driver.worker(slots=3)
    driver.submit(*"abc")
    valid = ("a", 1, b"first"), ("a", 1, b"again")
    invalid = ("a", 7, b""), ("b", 8, b""), ("unknown", 9, b""), ("c", 3, bytes((1 << 20) + 1))

    reply = driver.do(CompleteBatch((*invalid, *valid, invalid[0]), "json"))

    assert reply.refused == (7, 8, 9, 3, 7)
    assert (driver.task("a").result, driver.held()) == (b"first", ["b", "c"])
