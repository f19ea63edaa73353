"""A step completes in spite of a cancel, and nothing is undone: the task and the report say so."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from quorate import Context, GiveUp, TaskCancelled, task
from tests.waiting import until
from tests.worker.steps.trail import settle

pytestmark = pytest.mark.slow

CHARGED = "in spite of the cancel, the step 'charge#1' completed without being undone"


def charging(shop):
    @task("charge")
    async def charge(context: Context) -> None:
        await shop.step(context, "charge")
        await shop.step(context, "book")

    return charge


def test_a_charge_that_is_not_booked_is_named(shop):
    handle = shop.cancel_during("charge", charging(shop))

    assert shop.effects == "charge"
    with pytest.raises(TaskCancelled, match=CHARGED):
        handle.result()


def test_a_charge_that_is_refunded_is_not(shop):
    handle = shop.cancel_during("charge", shop.saga())

    assert shop.effects == "charge refund"
    assert "in spite" not in (handle.task()["error"] or "")


@pytest.mark.parametrize("by_id", [True, False])
def test_the_cancel_of_a_billing_run_reports_its_children(shop, by_id):
    charge = charging(shop)

    @task("billing")
    async def billing(context: Context) -> None:
        await context.all(context.step(f"customer {name}", charge) for name in "ab")

    at_bank, may_end = threading.Barrier(3, timeout=30), threading.Event()
    shop.gates["charge"] = SimpleNamespace(set=at_bank.wait), may_end
    shop.cluster.serve(billing, charge)
    handle = billing.submit()

    def charges():
        return list(shop.client.tasks(type="charge", status="processing"))

    at_bank.wait()
    with ThreadPoolExecutor() as threads:
        cancel = threads.submit(shop.run, "cancel", *([handle.id] if by_id else ["--all"]), "--yes")
        until(lambda: all(each["cancel_requested"] for each in charges()))
        may_end.set()

    error = "in spite of the cancel, a step in the child 'customer a#1' and 1 more completed"
    assert (error if by_id else CHARGED) in cancel.result().stderr
    assert handle.ended(timeout=30)["error"].startswith(error)
    found = shop.client.tasks(type="charge", text="in spite of the cancel")
    assert [each["error"] for each in found] == [CHARGED] * 2


def test_a_failed_refund_under_a_cancelled_parent_is_listed_and_finished(shop):
    refunds = []

    def refund() -> None:
        refunds.append("tried")
        if len(refunds) == 1:
            raise GiveUp("the bank is down")

    @task("bill")
    async def bill(context: Context) -> None:
        try:
            await context.signal("paid")
        except asyncio.CancelledError:
            await context.step("void", refund)
            raise

    @task("billing")
    async def billing(context: Context) -> None:
        await context.step("customer", bill)

    shop.cluster.serve(billing, bill)
    handle = billing.submit()
    settle(shop.cluster)
    handle.cancel()
    assert handle.ended(timeout=30)["status"] == "cancelled"

    (child,) = shop.client.tasks(status="failed")
    listed = shop.run("errors")
    assert child["id"] in listed.stdout
    assert "quorate resume ID --alone" in listed.stderr
    preview = shop.run("resume", handle.id, "--from", "cancel", "--dry-run").stdout
    assert "A child that has begun to compensate FINISHES THAT" in preview
    shop.run("resume", child["id"], "--alone")
    assert shop.client.handle(child["id"]).ended(timeout=30)["status"] == "cancelled"
    assert (len(refunds), shop.client.error_groups(children=True)["groups"]) == (2, [])
