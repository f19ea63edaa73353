"""A person settles a step: gives it its result, goes past it, or accepts its changed inputs."""

import asyncio
import re
import shlex
import threading
from dataclasses import dataclass

import pytest

from quorate import Encrypted, GiveUp, RequestRefused, StepFailed, task
from quorate.conversion.encryption.keys import VARIABLE, new_key
from tests.waiting import until

pytestmark = pytest.mark.slow


@dataclass
class Payment:
    id: str


def flagging(shop):
    @task("order")
    async def order(context):
        try:
            paid = await shop.step(context, "charge")
        except StepFailed:
            await shop.step(context, "flag")
            raise
        await shop.step(context, "ship")
        return paid

    return order


def paying(shop):
    def charge() -> Payment:
        return Payment(shop.call("charge"))

    @task("order")
    async def order(context) -> str:
        payment = await context.step("charge", charge)
        await context.step(f"ship {payment.id}", shop.call, "ship")
        return payment.id

    return order


def mailing(shop, customer):
    @task("order")
    async def order(context):
        try:
            await shop.step(context, "charge")
            await context.step("receipt", lambda _to: shop.call("receipt"), customer["email"])
            await context.signal("delivered")
            await context.signal("rated")
        except asyncio.CancelledError:
            await shop.step(context, "void")
            raise

    return order


def stopped(handle):
    """The error of a workflow that workers reject."""
    until(lambda: "steps_changed" in (handle.task()["error"] or ""))
    return handle.task()["error"]


def obey(shop, handle, error, **words):
    """Run the first command that a worker's *error* advises."""
    command = shlex.split(re.search(r"`quorate (resume .*?)`", error)[1])
    arguments = [{"ID": handle.id, **words}.get(word, word) for word in command]
    # A rejected task is `processing` for a moment in each delivery.
    until(lambda: "is processing" not in shop.run(*arguments).stderr)


def test_an_order_goes_past_an_alert_and_is_charged_once(shop):
    handle = shop.begin(flagging(shop), broken="charge")
    assert "`quorate resume ID --from 'charge#1'`, with `--past STEP`" in handle.task()["error"]

    refusal = shop.run("resume", handle.id, "--from", "charge").stderr
    advised = re.search(r"has undone anything: quorate (.*?)\. To start over", refusal)[1]
    done = shop.run(*shlex.split(advised.replace("COMPENSATION", "flag")))

    assert "AS IF THESE COMPENSATIONS HAD UNDONE NOTHING" in done.stderr
    assert (shop.effects, handle.status()) == ("charge flag ship", "completed")


def test_an_alert_that_was_passed_is_sent_again_for_the_next_failure(shop):
    handle = shop.begin(flagging(shop), broken="charge")
    shop.broken = {"charge"}

    handle.resume(past=["flag"])

    assert shop.effects == "charge flag flag"


@pytest.mark.parametrize("is_given", [False, True])
def test_a_refund_that_failed_before_an_alert_keeps_its_key_and_the_cancel(shop, is_given):
    @task("order")
    async def order(context):
        await shop.step(context, "charge")
        try:
            await context.signal("delivered")
        except asyncio.CancelledError:
            try:
                await shop.step(context, "refund")
            except StepFailed:
                await shop.step(context, "flag")
                raise
            raise

    handle = shop.begin(order)
    shop.broken = {"refund"}
    handle.cancel()
    shop.settle()
    shop.broken = {"refund"} if is_given else set()
    options = ["--result", "refund", "null"] if is_given else ["--dry-run"]

    done = shop.run("resume", handle.id, *options)
    advised = re.search(
        r"undid nothing: quorate (.*?)( \(\w+\))?$", done.stdout + done.stderr, re.MULTILINE
    )
    shop.run(*shlex.split(advised[1].replace("JSON", "null").replace("COMPENSATION", "flag")))

    assert (shop.effects, shop.status(handle)) == ("charge refund flag", "cancelled")


def test_the_preview_gives_both_ways_with_their_conditions(shop):
    handle = shop.begin(flagging(shop), broken="charge")

    lines = shop.run("resume", handle.id, "--dry-run").stdout.splitlines()

    command = f"quorate resume {handle.id} --from"
    condition = "if no compensation has undone anything"
    assert [line.strip() for line in lines if command in line] == [
        f"To go forward instead, {condition}: {command} 'charge#1' --past COMPENSATION",
        f"To start over, if the work is still wanted: {command} STEP --new-keys",
    ]


def test_a_result_is_given_only_together_with_going_forward_past_the_alert(shop):
    handle = shop.begin(flagging(shop), broken="charge")
    shop.broken = {"charge"}

    refusal = shop.run("resume", handle.id, "--result", "charge", '"ch_1"').stderr
    shop.follow(refusal, JSON='"ch_1"', COMPENSATION="flag")

    assert (shop.effects, handle.result()) == ("charge flag ship", "ch_1")


def test_an_alert_for_an_exception_of_the_handler_can_be_passed(shop):
    address = {}

    @task("label", max_attempts=1)
    async def label(context):
        await shop.step(context, "charge")
        try:
            street = address["street"]
        except KeyError:
            await shop.step(context, "flag")
            raise
        await shop.step(context, street)

    handle = shop.begin(label)
    address["street"] = "print"

    handle.resume(from_step=handle.resume_preview()["groups"][0]["past_from"], past=["flag"])

    assert (shop.effects, handle.status()) == ("charge flag print", "completed")


@pytest.mark.parametrize("start", ["charge a", "charge b"])
def test_a_loop_goes_forward_from_any_of_its_flagged_items(shop, start):
    @task("month")
    async def month(context):
        for item in "ab":
            try:
                await shop.step(context, f"charge {item}")
            except StepFailed:
                await shop.step(context, f"flag {item}")
                if item == "b":
                    raise
            await shop.step(context, f"book {item}")

    shop.broken = {"charge a", "charge b"}
    shop.cluster.serve(month)
    handle = month.submit()
    shop.settle()
    shop.broken = set()

    handle.resume(from_step=start, past=["flag a", "flag b"])

    assert (shop.effects.count("flag"), shop.effects.count("charge")) == (2, 2)
    assert (shop.effects.count("book"), handle.status()) == (2, "completed")


def test_a_result_that_does_not_fit_stops_the_replay_and_is_given_again(shop):
    handle = shop.begin(paying(shop), broken="charge")
    handle.resume(results={"charge": 7})
    error = stopped(handle)

    obey(shop, handle, error, JSON='{"id": "ch_1"}')

    assert (handle.result(), shop.effects) == ("ch_1", "charge ship")


def test_a_placeholder_gets_its_result_and_a_cancel_still_holds(shop):
    @task("order")
    async def order(context):
        payment = await context.step("charge", lambda: (shop.call("charge"), threading.Lock()))
        try:
            await context.signal("delivered")
        except asyncio.CancelledError:
            await context.step("void", shop.call, f"void {payment[0]}")
            raise

    handle = shop.begin(order)
    handle.cancel()
    assert shop.status(handle) == "failed"

    obey(shop, handle, handle.task()["error"], JSON='["ch_1"]')

    assert (shop.effects, handle.status()) == ("charge void ch_1", "cancelled")


def test_a_failed_compensation_gets_its_result_and_the_workflow_does_not_go_forward(shop):
    handle = shop.begin(shop.saga(), broken="ship refund")
    shop.broken = {"refund"}

    handle.resume(results={"refund": None})

    assert shop.status(handle) == "failed"
    assert "step 'ship#1' failed" in handle.task()["error"]


def test_a_child_whose_step_has_got_its_result_never_runs_again(shop):
    calls = []

    @task("pay")
    def pay() -> str:
        calls.append("charge")
        raise GiveUp("500")

    @task("month")
    async def month(context) -> str:
        return await context.step("bill", pay)

    handle = shop.begin(month, pay)
    child = shop.child(handle, "bill#1")

    handle.resume(results={"bill": "ch_1"})
    shop.client.resume_tasks(all=True)
    with pytest.raises(RequestRefused):
        child.resume(alone=True)

    shop.settle()
    assert (handle.result(), calls) == ("ch_1", ["charge"])


def test_a_given_value_is_not_taken_for_a_form_of_the_worker(shop):
    handle = shop.begin(flagging(shop), broken="charge")
    value = {"$value": "1", "$classes": "decimal:Decimal"}

    handle.resume(from_step="charge", past=["flag"], results={"charge": value})

    assert handle.result() == value


def test_an_encrypted_workflow_takes_only_an_encrypted_result(shop, monkeypatch):
    def charge() -> Encrypted[str]:
        return shop.call("charge")

    @task("order")
    async def order(context) -> int:
        return len(await context.step("charge", charge))

    monkeypatch.setenv(VARIABLE, new_key())
    handle = shop.begin(order, broken="charge")
    with pytest.raises(RequestRefused, match="is not encrypted"):
        shop.client.call("resume", {"id": handle.id, "results": {"charge": "4111"}})

    handle.resume(results={"charge": "4111"})

    assert handle.result() == 4
    assert list(handle.steps()[-1]["result"]) == ["$encrypted"]


def test_a_client_with_a_key_can_give_a_result_that_is_no_secret(shop, monkeypatch):
    monkeypatch.setenv(VARIABLE, new_key())
    handle = shop.begin(paying(shop), broken="charge")

    handle.resume(results={"charge": Payment("ch_123456789")})

    assert handle.result() == "ch_123456789"


def test_a_cancelled_order_is_voided_once_the_new_address_is_accepted(shop):
    customer = {"email": "old@example.com"}
    handle = shop.begin(mailing(shop, customer))
    customer["email"] = "new@example.com"
    handle.cancel()

    obey(shop, handle, stopped(handle))

    handle.ended()
    assert (shop.effects, handle.status()) == ("charge receipt void", "cancelled")


def test_an_acceptance_holds_for_one_change(shop):
    customer = {"email": "old@example.com"}
    handle = shop.begin(mailing(shop, customer))
    customer["email"] = "new@example.com"
    handle.signal("delivered")
    obey(shop, handle, stopped(handle))
    until(lambda: handle.task()["blocked_on"] == ["signal:rated#1"])

    customer["email"] = "third@example.com"
    handle.signal("rated")

    assert "--accept 'receipt#1'" in stopped(handle)


def test_filters_accept_only_completed_steps_and_an_id_accepts_an_unfinished_one(shop):
    customer = {"email": "old@example.com"}
    handle = shop.begin(mailing(shop, customer), broken="receipt")
    customer["email"] = "new@example.com"

    by_filters = shop.client.resume_preview(all=True, accept=["receipt"])
    done = shop.run("resume", handle.id, "--accept", "receipt")

    assert "1 has not completed that step" in by_filters["summary"]
    assert "ITS EFFECT MAY REPEAT" in done.stderr
    assert (shop.effects, handle.status()) == ("charge receipt", "blocked")
    assert handle.task()["warnings"] == ["a resume has accepted other inputs for 'receipt#1'"]


@pytest.mark.parametrize("broken", ["", "charge"])
def test_a_proved_mix_up_is_not_accepted(shop, broken):
    customers = ["ann", "bob"]

    @task("month")
    async def month(context):
        charges = [context.step("charge", lambda _: shop.call("charge"), e) for e in customers]
        await context.all(charges)
        await shop.step(context, "book")

    handle = shop.begin(month, broken=f"book {broken}")
    customers.reverse()

    handle.resume(accept=["charge#1", "charge#2"])

    assert "so the order has changed" in stopped(handle)
