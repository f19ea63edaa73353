"""With default options, a bug or an outage pauses a workflow, and undoes nothing."""

import asyncio
import logging

import pytest

from quorate import Context, GiveUp, StepFailed, task


class Outage(Exception):
    code = 503


def call(shop, effect):
    """A call in `broken` has its effect, but the answer is lost."""
    shop.book(effect)
    if effect in shop.broken:
        raise Outage(effect)
    return effect


def saga(shop, ship, **options):
    @task("order", **options)
    async def order(context):
        try:
            await context.step("charge", call, shop, "charge")
            return await ship(context)
        except (StepFailed, asyncio.CancelledError) as error:
            shop.caught = error
            await context.step("refund", call, shop, "refund")
            raise

    return order


def local(shop):
    return lambda context: context.step("ship", call, shop, "ship")


def test_a_typo_refunds_nothing_and_the_fixed_code_ships_after_a_resume(shop, caplog):
    def ship():
        return shop.shpi

    handle = shop.begin(saga(shop, lambda context: context.step("ship", ship)))

    paused = shop.client.task(handle.id)["paused"]
    assert (handle.status(), shop.effects, paused["step"]) == ("blocked", "charge", "ship#1")
    assert paused["error"].startswith("AttributeError")
    errors = [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]
    assert len(errors) == 1
    assert f"step 'ship#1' failed, and pauses until `quorate resume {handle.id}`" in errors[0]

    def ship():  # noqa: F811 - The next release.
        return call(shop, "ship")

    shop.cluster.stop_workers()
    shop.cluster.serve(saga(shop, lambda context: context.step("ship", ship)))
    handle.resume()
    assert (handle.result(), shop.effects) == ("ship", "charge ship")


def test_an_order_that_has_left_is_not_refunded_because_four_attempts_have_failed(shop):
    def ship(context):
        shop.book("ship")
        if context.attempt <= 4:
            raise Outage("ship")

    handle = shop.begin(saga(shop, lambda context: context.step("ship", ship, context)))

    assert (shop.status(handle), shop.effects) == ("completed", "charge ship")


def test_a_resume_tries_the_step_with_its_key(shop):
    handle = shop.begin(saga(shop, local(shop)), broken="ship")

    shop.post("/tasks/resume", {"type": "order"})

    assert (shop.status(handle), shop.effects) == ("completed", "charge ship")


def test_a_result_settles_the_step(shop):
    handle = shop.begin(saga(shop, local(shop)), broken="ship")

    handle.resume(results={"ship": "by hand"})

    assert handle.result() == "by hand"


def test_a_person_gives_the_failure_to_the_handler(shop):
    handle = shop.begin(saga(shop, local(shop)), broken="ship")

    shop.post(f"/tasks/{handle.id}/resume", {"fail": ["ship"]})

    assert (shop.status(handle), shop.effects) == ("failed", "charge ship refund")
    assert shop.caught.exception_type.endswith("Outage")


def test_a_cancel_undoes_a_paused_order_and_its_compensation_may_pause_too(shop):
    handle = shop.begin(saga(shop, local(shop)), broken="ship")
    shop.broken = {"refund"}

    handle.cancel()
    assert (shop.status(handle), shop.client.task(handle.id)["paused"]["step"]) == (
        "blocked",
        "refund#1",
    )
    shop.broken = set()
    handle.resume()

    assert (shop.status(handle), shop.effects) == ("cancelled", "charge ship refund")


@pytest.mark.parametrize("by", ["workflow", "step", "GiveUp"])
def test_a_step_fails_if_the_code_says_so(shop, by):
    def give_up():
        raise GiveUp("no such address")

    ship = {
        "workflow": local(shop),
        "step": lambda context: local(shop)(context).using(max_attempts=2),
        "GiveUp": lambda context: context.step("ship", give_up),
    }[by]
    options = {"max_attempts": 4} if by == "workflow" else {}

    handle = shop.begin(saga(shop, ship, **options), broken="ship")

    assert (shop.status(handle), shop.effects.split()[-1]) == ("failed", "refund")


def test_a_step_knows_which_attempt_is_the_last_before_its_pause(shop):
    seen = []

    def ship():
        seen.append(Context.current().is_last_attempt)
        raise Outage("ship")

    backoff = {"initial": 1_200, "multiplier": 1}
    shop.begin(saga(shop, lambda context: context.step("ship", ship).using(backoff=backoff)))

    assert seen == [False, False, False, True]


def test_another_branch_goes_on_beside_a_paused_step(shop):
    async def ship(context):
        async def mail():
            await context.signal("address")
            await context.step("mail", call, shop, "mail")

        await asyncio.gather(local(shop)(context), mail())

    handle = shop.begin(saga(shop, ship), broken="ship")

    handle.signal("address")

    assert (shop.status(handle), shop.effects) == ("blocked", "charge ship mail")


def test_a_child_pauses_and_the_resume_of_its_parent_reaches_it(shop):
    @task("ship")
    def ship():
        if shop.broken:
            raise Outage("ship")
        return "shipped"

    handle = shop.begin(saga(shop, lambda context: context.step("ship", ship)), ship, broken="ship")
    paused = shop.client.task(handle.id)["paused"]
    assert (paused["task_id"], shop.effects) == (shop.child(handle, "ship#1").id, "charge")

    handle.resume()

    assert handle.result() == "shipped"


def test_a_bug_in_the_handler_of_a_child_cancels_none_of_its_branches(shop):
    @task("trip")
    async def trip(context):
        async def hotel():
            try:
                await context.step("book", call, shop, "book")
                await context.signal("confirmed")
            except asyncio.CancelledError:
                await context.step("release", call, shop, "release")
                raise

        branch = asyncio.create_task(hotel())
        await context.sleep("wait", 0)
        await context.step("pay", call, shop, "pay")
        await branch.tpyo

    shop.cluster.serve(saga(shop, lambda context: context.step("trip", trip)), trip)
    handle = shop.client.submit("order")

    assert (shop.status(handle), shop.effects) == ("blocked", "charge book pay")
    assert shop.client.task(handle.id)["paused"]["error"].startswith("AttributeError")


def test_a_limit_that_a_child_cannot_use_refunds_nothing(shop):
    @task("ship")
    async def ship(context):
        return await local(shop)(context).using(limits=["post"])

    shop.client.set_limit("post", concurrency=1)
    handle = shop.begin(saga(shop, lambda context: context.step("ship", ship)), ship)
    assert (shop.status(handle), shop.effects) == ("blocked", "charge")

    shop.client.set_limit("post", concurrency=None, rate="100/s")
    handle.resume()

    assert (shop.status(handle), shop.effects) == ("completed", "charge ship")
