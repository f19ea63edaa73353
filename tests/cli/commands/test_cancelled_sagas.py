"""What the commands do and advise when a saga is cancelled, or cannot finish its refund."""

import asyncio
import shlex
from datetime import timedelta

import pytest

from quorate import Context, StepFailed, task

pytestmark = pytest.mark.long


class Rental:
    def __init__(self, cluster):
        self.broken, self.calls, self.cluster = set(), [], cluster

        @task("book", max_attempts=2, backoff={"initial": 600, "max": 600})
        async def book(context: Context) -> None:
            try:
                await context.step("reserve", self.call, "reserve")
                await context.step("charge", self.call, "charge")
                await context.signal("host", timeout=timedelta(days=30))
            except (StepFailed, asyncio.CancelledError):
                await context.step("refund", self.call, "refund")
                await context.step("release", self.call, "release")
                raise
            await context.sleep("stay", timedelta(days=1))
            await context.step("payout", self.call, "payout")

        self.book = book
        cluster.serve(book)

    def call(self, name):
        if name in self.broken:
            raise ConnectionError
        self.calls.append(name)

    def wait(self, **time):
        self.cluster.advance(timedelta(**time))

    def fail_to_refund(self, *, cancels):
        """The charge and the refund fail in an outage, which then ends."""
        self.broken = {"charge", "refund"}
        handle = self.book.submit()
        while "refund#1" not in [step["name"] for step in handle.steps()]:
            self.wait(minutes=1)
        if cancels:
            handle.cancel()
        self.wait(hours=1)
        assert handle.status() == "failed"
        self.broken = set()
        return handle


@pytest.fixture
def rental(quorate_cluster):
    return Rental(quorate_cluster)


@pytest.fixture
def run(quorate_cluster, command_line):
    def run(line):
        done = command_line.run(*shlex.split(line), "--url", quorate_cluster.url)
        return done.stdout + done.stderr

    return run


@pytest.mark.slow
def test_a_cancelled_booking_is_refunded_and_not_started_over(rental, run):
    handle = rental.fail_to_refund(cancels=True)

    run("resume --type book")
    rental.wait(minutes=1)

    assert rental.calls == ["reserve", "refund", "release"]
    assert handle.status() == "cancelled"
    assert "--from" not in run("resume --type book --dry-run")
    start_over = "--from reserve --new-keys"
    assert "1 was cancelled, and is left out" in run(f"resume --status cancelled {start_over}")
    rental.wait(minutes=1)
    assert rental.calls == ["reserve", "refund", "release"]
    assert "WAS CANCELLED" in run(f"resume {handle.id} {start_over} --dry-run")


@pytest.mark.slow
def test_all_advice_for_an_unfinished_refund_is_to_resume(rental, run):
    handle = rental.fail_to_refund(cancels=False)

    assert f"To finish it: quorate resume {handle.id}" in run(f"cancel {handle.id}")
    assert "delete it" not in run("cancel --type book --dry-run")
    for selection in (handle.id, "--type book"):
        assert "1 has an unfinished compensation" in run(f"delete {selection} --dry-run")
    assert "If a customer has cancelled" not in run(f"resume {handle.id}")


def test_a_cancel_by_filters_says_that_a_refund_is_still_owed(rental, run):
    handle = rental.fail_to_refund(cancels=False)

    said = run("cancel --status failed --type book --yes")

    assert f"still failed: 1 task, such as {handle.id}" in said
    run(said.partition("To finish the cancel: quorate ")[2])
    rental.wait(minutes=1)
    assert (handle.status(), rental.calls) == ("cancelled", ["reserve", "refund", "release"])


def test_only_an_id_is_offered_to_go_forward_and_that_drops_the_cancel(rental, run):
    handle = rental.fail_to_refund(cancels=True)

    assert "--from" not in run("resume --all --dry-run")
    shown = run(f"resume {handle.id} --dry-run")

    (advice,) = [line for line in shown.splitlines() if "--from" in line]
    assert "To DROP THE CANCEL and go forward" in advice
    run(advice.partition(": quorate ")[2])
    rental.wait(minutes=1)
    assert (handle.status(), rental.calls) == ("blocked", ["reserve", "charge"])


def test_a_cancelled_workflow_does_not_hide_the_advice_for_the_others(rental, run):
    rental.broken = {"charge", "refund"}
    cancelled, other = rental.book.submit(), rental.book.submit()
    rental.wait(hours=1)
    cancelled.cancel()
    rental.broken = set()

    (advice,) = [line for line in run("resume --all --dry-run").splitlines() if "--from" in line]
    run(advice.partition(": quorate ")[2])
    rental.wait(minutes=1)

    assert (cancelled.status(), other.status()) == ("failed", "blocked")


def test_a_failed_payout_shows_no_timeout_and_explains_its_note(rental, run):
    rental.broken, handle = {"payout"}, rental.book.submit()
    rental.wait(minutes=1)
    handle.signal("host")
    rental.wait(days=2)

    assert "timeout:" not in run(f"resume {handle.id}")
    assert "a note: payout#1 had begun" in run(f"task {handle.id} --steps")


def test_a_cancel_promises_no_compensation(rental, run):
    handle = rental.book.submit()
    handle.signal("host")
    rental.wait(minutes=1)

    assert "what is undone, which may be nothing" in run(f"cancel {handle.id}")
