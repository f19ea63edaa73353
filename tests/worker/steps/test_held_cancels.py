"""A cancel holds: also that of a failed task, and through every repair but `ID --from`."""

import asyncio

import pytest

from quorate import RequestRefused, StepFailed, TaskEnded, task

pytestmark = pytest.mark.slow


def undone_if_cancelled(shop):
    @task("order")
    async def order(context):
        try:
            await shop.step(context, "charge")
            await shop.step(context, "ship")
        except asyncio.CancelledError:
            await shop.step(context, "refund")
            raise

    return order


def parent_of(shop, child):
    @task("month")
    async def month(context):
        try:
            await context.step("bill", child)
        except asyncio.CancelledError:
            await shop.step(context, "close")
            raise

    return month


def with_pivot(shop):
    @task("order")
    async def order(context):
        try:
            await shop.step(context, "charge")
            await shop.step(context, "ship")
        except asyncio.CancelledError:
            await shop.step(context, "refund")
            raise
        with context.shielded():
            await context.signal("delivered")
            await shop.step(context, "payout")
        await shop.step(context, "survey")

    return order


def test_a_cancelled_plain_dead_letter_is_resumed_only_on_request(shop):
    @task("mail", max_attempts=1)
    def mail():
        assert not shop.broken

    handle = shop.begin(mail, broken="mail")

    assert handle.cancel()["status"] == "cancelled"

    assert shop.run("resume", "--all").stdout == "0 tasks resumed\n"
    assert "ON PURPOSE" in shop.client.resume_preview(status="cancelled")["warning"]
    assert shop.run("resume", "--status", "cancelled").stdout == "1 task resumed\n"
    assert shop.status(handle) == "completed"


@pytest.mark.parametrize("by", ["id", "filter"])
def test_a_cancelled_dead_letter_compensates_after_its_failed_child(shop, by):
    order = undone_if_cancelled(shop)
    handle = shop.begin(parent_of(shop, order), order, broken="ship")

    assert "--status failed" in shop.run("cancel", "--all", "--yes").stderr
    assert shop.status(handle) == "failed"
    shop.run("cancel", *([handle.id] if by == "id" else ["--status", "failed", "--yes"]))

    assert (shop.effects, handle.status()) == ("charge ship refund close", "cancelled")
    shop.client.resume_tasks(all=True)
    shop.client.resume_tasks(status="cancelled")
    assert (shop.effects, handle.status()) == ("charge ship refund close", "cancelled")


def test_a_failed_child_that_was_cancelled_stays_so_when_its_parent_is_resumed(shop):
    order = undone_if_cancelled(shop)
    handle = shop.begin(parent_of(shop, order), order, broken="ship")
    child = shop.child(handle, "bill#1")

    child.cancel()
    assert shop.status(child) == "cancelled"
    handle.resume()

    assert (shop.effects, child.status()) == ("charge ship refund", "cancelled")


def test_a_dead_letter_with_a_failed_compensation_remembers_the_cancel(shop):
    handle = shop.begin(shop.saga(), broken="ship refund")

    notice = shop.run("cancel", handle.id).stderr
    assert "stays a dead letter" in notice
    assert "--from" not in shop.run("resume", "--all", "--dry-run").stdout
    shop.follow(notice)

    assert (shop.effects, handle.status()) == ("charge ship refund", "cancelled")


def alerting(shop):
    @task("order")
    async def order(context):
        try:
            await shop.step(context, "charge")
            await shop.step(context, "ship")
        except StepFailed:
            await shop.step(context, "alert")
            raise
        except asyncio.CancelledError:
            await shop.step(context, "refund")
            raise

    return order


def test_a_dead_letter_whose_handler_would_not_see_the_cancel_stays_and_remembers_it(shop):
    handle = shop.begin(alerting(shop), broken="ship")

    assert handle.cancel()["status"] == "failed"
    assert "still failed: 1 task" in shop.run("cancel", "--status", "failed", "--yes").stderr
    shop.client.resume_tasks(all=True)
    assert (shop.effects, handle.status()) == ("charge ship alert", "failed")

    notice = shop.run("cancel", handle.id).stderr
    assert "would never see the cancel" in notice
    shop.follow(notice, COMPENSATION="alert")

    assert (shop.effects, handle.status()) == ("charge ship alert refund", "cancelled")


def test_a_child_that_would_not_see_the_cancel_stays_while_its_parent_obeys(shop):
    order = alerting(shop)
    handle = shop.begin(parent_of(shop, order), order, broken="ship")
    child = shop.child(handle, "bill#1")

    handle.cancel()

    assert (shop.effects, handle.status()) == ("charge ship alert close", "cancelled")
    assert child.status() == "failed"
    shop.follow(shop.run("cancel", child.id).stderr, COMPENSATION="alert")
    assert (shop.effects, child.status()) == ("charge ship alert close refund", "cancelled")


def test_a_late_cancel_raises_as_a_late_signal_does(shop):
    handle = shop.begin(shop.saga())

    with pytest.raises(TaskEnded):
        handle.cancel()


def test_force_ends_any_dead_letter(shop):
    handle = shop.begin(shop.saga(), broken="ship refund")

    assert handle.cancel(force=True)["status"] == "cancelled"


def test_only_a_resume_by_id_from_a_step_overrides_a_cancel(shop):
    @task("order")
    async def order(context):
        await shop.step(context, "charge")
        await context.signal("go")
        await shop.step(context, "ship")

    handle = shop.begin(order)
    handle.cancel()
    assert shop.status(handle) == "cancelled"
    assert shop.run("retry", "--status", "cancelled").stdout == "0 tasks resumed\n"

    done = shop.follow(shop.run("retry", handle.id).stderr)

    assert "THIS WORKFLOW WAS CANCELLED" in done.stderr
    handle.signal("go")
    assert (shop.effects, handle.status()) == ("charge ship", "completed")


def test_a_pivot_that_completes_in_spite_of_a_cancel_is_not_compensated(shop):
    handle = shop.cancel_during("ship", with_pivot(shop))
    assert (shop.effects, handle.status()) == ("charge ship", "blocked")

    handle.signal("delivered")

    assert (shop.effects, handle.status()) == ("charge ship payout", "cancelled")


def test_a_step_before_the_pivot_that_completes_in_spite_of_a_cancel_is_undone(shop):
    handle = shop.cancel_during("charge", with_pivot(shop))

    assert (shop.effects, handle.status()) == ("charge refund", "cancelled")


def test_a_shielded_step_is_no_compensation_and_keeps_its_key(shop):
    handle = shop.begin(with_pivot(shop))
    assert "--force" not in shop.run("cancel", handle.id).stderr
    shop.broken = {"payout"}
    handle.signal("delivered")
    assert shop.status(handle) == "failed"
    shop.broken = set()
    assert "--force" not in shop.run("cancel", handle.id).stderr
    assert handle.resume_preview()["groups"][0]["unfinished_compensations"] == []

    shop.client.resume_tasks(all=True)

    assert (shop.effects, handle.status()) == ("charge ship payout", "cancelled")


def test_an_unfinished_workflow_is_not_deleted(shop):
    handle = shop.begin(with_pivot(shop))

    with pytest.raises(RequestRefused, match=r"cancel it first.*not_removable"):
        shop.client.delete_task(handle.id)
    assert "1 unfinished workflow is skipped" in shop.run("delete", "--all", "--dry-run").stdout
    assert "1 task skipped" in shop.run("delete", "--all", "--yes").stderr

    assert handle.status() == "blocked"
