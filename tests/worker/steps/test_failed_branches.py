"""A task that fails for good cancels its branches, and no compensation overtakes a child."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate import GiveUp, StepFailed, task
from tests.shared_list import SharedList
from tests.worker.steps.test_compensation import refuse
from tests.worker.steps.trail import begun_by_0_9_0, settle, started, statuses


def slow_payment(calls):
    """A child that takes a minute, and ten seconds to undo its work when it is cancelled."""

    @task("pay")
    async def pay(context):
        try:
            await context.sleep("bank", 60)
        except asyncio.CancelledError:
            await context.sleep("void", 10)
            await context.step("voided", calls.append, "voided")
            raise
        await context.step("paid", calls.append, "paid")

    return pay


async def book(context, calls, what, pay):
    try:
        await context.step(f"reserve {what}", calls.append, f"reserve {what}")
        await pay()
    except (StepFailed, asyncio.CancelledError):
        await context.step(f"release {what}", calls.append, f"release {what}")
        raise


async def declined(context):
    await context.sleep("delay", 5)
    await context.step("pay flight", refuse)


async def in_group(*branches):
    async with asyncio.TaskGroup() as group:
        for each in branches:
            group.create_task(each)


async def nested(first, second):
    await asyncio.gather(first, in_group(second))


@pytest.mark.slow
@pytest.mark.parametrize("replay", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("join", [asyncio.gather, in_group, nested])
def test_the_other_branch_compensates_once_its_child_has_stopped(quorate_cluster, join, replay):
    calls = SharedList()
    pay = slow_payment(calls)

    @task("flow")
    async def flow(context):
        await join(
            book(context, calls, "flight", lambda: declined(context)),
            book(context, calls, "hotel", lambda: context.step("pay hotel", pay)),
        )

    handle = started(quorate_cluster, flow, pay, replay=replay)
    quorate_cluster.advance(100)
    first = handle.task()
    handle.retry()
    settle(quorate_cluster)

    assert calls[2:] == ["release flight", "voided", "release hotel"]
    assert (first["status"], first["warnings"], handle.status()) == ("failed", [], "failed")
    assert "step 'pay flight#1' failed" in first["error"]


@pytest.mark.slow
@pytest.mark.parametrize(("error", "runs"), [(GiveUp, 1), (KeyError, 3)])
def test_an_own_error_cancels_branches_only_when_it_is_final(quorate_cluster, error, runs):
    calls = SharedList()

    async def hotel(context):
        try:
            await context.signal("paid")
        except asyncio.CancelledError:
            await context.step("note", calls.append, "note")
            await context.sleep("grace", 60)
            await context.step("release", calls.append, "release")
            raise

    async def fails(context):
        await context.step("look", int)
        calls.append("raise")
        raise error("bug")

    @task("flow", max_attempts=3)
    async def flow(context):
        await asyncio.gather(hotel(context), fails(context))

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(1_000)

    assert calls[: runs + 1] == [*["raise"] * runs, "note"]
    assert (calls.count("release"), handle.status()) == (1, "failed")
    assert "bug" in handle.task()["error"]


def test_a_retry_goes_on_in_branches_that_have_not_compensated(quorate_cluster):
    is_mended = []

    @task("flow")
    async def flow(context):
        check = context.step("check", lambda: is_mended or refuse())
        await asyncio.gather(context.sleep("rest", 60), check)

    handle = started(quorate_cluster, flow)
    is_mended.append(True)
    handle.retry()
    quorate_cluster.advance(61)

    assert handle.status() == "completed"


def test_a_branch_that_has_not_begun_starts_no_step(quorate_cluster):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        gate = asyncio.Lock()

        async def guarded(name):
            async with gate:
                await book(context, calls, name, lambda: context.signal(name))

        await asyncio.gather(guarded("a"), guarded("b"), declined(context))

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(6)

    assert (handle.status(), calls) == ("failed", ["reserve a", "release a", "release b"])


def test_a_task_that_uses_no_steps_outlives_the_failure(quorate_cluster):
    housekeeping = []

    @task("flow")
    async def flow(context):
        housekeeping.append(asyncio.create_task(asyncio.Event().wait()))
        await asyncio.gather(context.signal("never"), context.step("check", refuse))

    handle = started(quorate_cluster, flow)

    assert (handle.status(), housekeeping[-1].done()) == ("failed", False)


@pytest.mark.slow
def test_code_that_fails_before_its_saved_steps_compensates_nothing(quorate_cluster):
    calls, bugs = SharedList(), []

    async def other(context):
        await context.signal("first")
        if bugs:
            raise GiveUp("a bad deployment")
        await context.signal("second")

    @task("flow")
    async def flow(context):
        async def hotel():
            await book(context, calls, "hotel", lambda: context.sleep("pay", 10))
            await context.step("confirm", int)

        await asyncio.gather(hotel(), other(context))

    handle = started(quorate_cluster, flow)
    handle.signal("first")
    quorate_cluster.advance(11)
    bugs.append("bug")
    handle.signal("second")
    settle(quorate_cluster)

    assert (handle.status(), calls) == ("failed", ["reserve hotel"])


@pytest.mark.slow
@pytest.mark.parametrize("join", [asyncio.gather, in_group])
def test_the_children_of_all_branches_stop_before_any_compensation(quorate_cluster, join):
    calls = SharedList()
    pay = slow_payment(calls)

    @task("flow")
    async def flow(context):
        def room(name):
            return book(context, calls, name, lambda: context.step(f"pay {name}", pay))

        await join(declined(context), *map(room, "abc"))

    handle = started(quorate_cluster, flow, pay)
    quorate_cluster.advance(100)

    assert (calls[3:6], len(calls), handle.task()["warnings"]) == (["voided"] * 3, 9, [])


def test_a_compensation_waits_for_the_child_that_has_lost_a_race(quorate_cluster):
    calls = SharedList()
    pay = slow_payment(calls)

    @task("flow")
    def flow(context):
        context.first(context.step("pay", pay), context.sleep("deadline", 5)).result()
        with context.compensating():
            context.step("release", calls.append, "release").result()

    handle = started(quorate_cluster, flow, pay)
    quorate_cluster.advance(100)

    assert (calls, statuses(handle)["pay#1"]) == (["voided", "release"], "cancelled")


def test_a_compensation_inside_a_timeout_stops_the_child_first(quorate_cluster):
    calls = SharedList()
    pay = slow_payment(calls)

    @task("flow")
    async def flow(context):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(5):
                await book(context, calls, "hotel", lambda: context.step("pay", pay))

    started(quorate_cluster, flow, pay)
    quorate_cluster.advance(100)

    assert calls == ["reserve hotel", "voided", "release hotel"]


def test_a_child_can_be_awaited_again_after_a_timeout(quorate_cluster):
    calls = SharedList()
    pay = slow_payment(calls)

    @task("flow")
    async def flow(context):
        child = context.step("pay", pay)
        try:
            await asyncio.wait_for(child, 5)
        except TimeoutError:
            await context.step("remind", calls.append, "remind")
        await child

    handle = started(quorate_cluster, flow, pay)
    quorate_cluster.advance(100)

    assert (handle.status(), calls) == ("completed", ["remind", "paid"])


async def lose_race(context, charge, begun):
    await context.first(charge, begun)


async def cancel_branch(_context, charge, begun):
    branch = asyncio.create_task(charge)
    await begun
    branch.cancel()
    await asyncio.wait([branch])


def refunding(stop, calls, *, is_async=False):
    """A workflow that stops a charge in vain, and lets it end once the refund has had its time."""
    has_begun, go = threading.Event(), threading.Event()

    def charge():
        has_begun.set()
        go.wait(30)
        calls.append("charge")

    async def refund():
        calls.append("refund")

    @task("flow", max_attempts=1)
    async def flow(context):
        work = (asyncio.to_thread, charge) if is_async else (charge,)
        await stop(context, context.step("charge", *work), context.step("b", has_begun.wait, 30))
        with context.compensating():
            undoing = asyncio.create_task(context.step("refund", refund))
        await context.step("meanwhile", int)
        await context.step("later", int)
        go.set()
        await undoing

    return flow


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("stop", [lose_race, cancel_branch])
def test_a_compensation_waits_for_the_thread_of_a_stopped_step(quorate_cluster, stop, is_async):
    calls = SharedList()

    ended = started(quorate_cluster, refunding(stop, calls, is_async=is_async)).task()

    assert (ended["status"], calls) == ("completed", ["charge", "refund"])
    assert not ended.get("warnings")


@pytest.mark.slow
def test_a_workflow_of_the_last_release_warns_that_it_overtakes_such_a_thread(quorate_cluster):
    flow = refunding(lose_race, [])
    handle = begun_by_0_9_0(flow)

    quorate_cluster.serve(flow)
    (warning,) = handle.ended(timeout=30)["warnings"]

    assert "the compensation 'refund' began while the function of 'charge' still ran" in warning


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["the cancellation of its branch", "the end of the handler"])
def test_a_compensation_that_is_cut_at_a_lock_gives_a_warning(quorate_cluster, cause):
    async def compensates(context):
        try:
            await context.step("ship", refuse)
        except StepFailed:
            await asyncio.Event().wait()

    @task("flow")
    async def flow(context):
        branch = asyncio.create_task(compensates(context))
        await context.sleep("rest", 5)
        if "cancel" in cause:
            branch.cancel()

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(6)

    assert [each.partition(", which")[0] for each in handle.task()["warnings"]] == [
        f"{cause} has ended an except block of compensates()"
    ]


@pytest.mark.slow
def test_a_thread_that_an_except_block_starts_gives_a_warning(quorate_cluster):
    @task("flow")
    def flow(context):
        try:
            context.step("ship", refuse).result()
        except StepFailed:
            with ThreadPoolExecutor() as pool:
                pool.submit(lambda: context.step("release", int).result()).result()

    (warning,) = started(quorate_cluster, flow).task()["warnings"]

    assert "with context.compensating():" in warning


@pytest.mark.slow
def test_a_branch_compensates_if_a_helper_starts_it_after_another_error(quorate_cluster):
    async def release(context):
        await context.step("release", int)

    async def undo(context):
        with contextlib.suppress(ZeroDivisionError):
            await asyncio.to_thread(divmod, 1, 0)
        await asyncio.gather(release(context))

    @task("flow")
    async def flow(context):
        try:
            await context.step("ship", refuse)
        except StepFailed:
            await undo(context)

    assert "compensates" in started(quorate_cluster, flow).steps()[-1]


@pytest.mark.slow
@pytest.mark.parametrize("has_sibling", [False, True])
def test_a_timeout_around_a_group_that_has_failed_raises_its_error(quorate_cluster, has_sibling):
    async def wait(step):
        await step

    @task("flow", max_attempts=1)
    async def flow(context):
        try:
            async with asyncio.timeout(60):
                try:
                    async with asyncio.TaskGroup() as group:
                        group.create_task(wait(context.step("charge", int, "declined")))
                        if has_sibling:
                            group.create_task(wait(context.signal("other")))
                except* StepFailed:
                    pass
                await context.signal("paid")
        except TimeoutError:
            return await context.step("refund", str, "refunded")

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(61)

    assert (handle.result(timeout=30), handle.task()["warnings"]) == ("refunded", [])
