"""What plain asyncio cleans up is cleaned up, and a cancel that it keeps is kept."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from quorate import Context, StepFailed, task
from tests.shared_list import SharedList
from tests.worker.steps.flows import double
from tests.worker.steps.test_compensation import refuse
from tests.worker.steps.trail import settle, started, statuses


async def destroy(context):
    await context.step("destroy", double.using(delay=20), 1)
    await context.step("forget", int)


async def in_finally(context):
    try:
        await context.step("work", int)
    finally:
        await destroy(context)


async def in_branch_of_finally(context):
    try:
        await context.step("work", int)
    finally:
        await asyncio.gather(destroy(context))


async def in_exit_stack(context):
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(destroy, context)
        await context.step("work", int)


async def in_context_manager(context):
    @contextlib.asynccontextmanager
    async def machine():
        yield
        await destroy(context)

    async with machine():
        await context.step("work", int)


PLACES = [in_finally, in_branch_of_finally, in_exit_stack, in_context_manager]


@pytest.mark.parametrize("place", PLACES)
def test_a_cleanup_finishes_despite_a_cancel(quorate_cluster, place):
    @task("flow")
    async def flow(context):
        await place(context)
        await context.step("later", int)

    handle = started(quorate_cluster, flow, double)
    handle.cancel()
    quorate_cluster.advance(21)

    assert (handle.status(), handle.task()["warnings"]) == ("cancelled", [])
    assert statuses(handle) == dict.fromkeys(
        ["work#1", "cancel", "destroy#1", "forget#1"], "completed"
    )


def test_a_cleanup_of_a_plain_handler_finishes_despite_a_cancel(quorate_cluster):
    @task("flow")
    def flow(context):
        try:
            context.step("work", int).result()
        finally:
            context.step("destroy", double.using(delay=20), 1).result()
        context.sleep("rest", 600).result()

    handle = started(quorate_cluster, flow, double)
    handle.cancel()
    quorate_cluster.advance(21)

    assert (handle.status(), statuses(handle)["destroy#1"]) == ("cancelled", "completed")


@pytest.mark.parametrize("place", [in_finally, in_exit_stack])
def test_a_cleanup_finishes_despite_an_outer_timeout(quorate_cluster, place):
    async def both(context):
        await place(context)
        await context.step("later", int)

    @task("flow")
    async def flow(context):
        try:
            await asyncio.wait_for(both(context), 5)
        except TimeoutError:
            return "timed out"

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(21)

    assert (handle.result(timeout=30), statuses(handle)["forget#1"]) == ("timed out", "completed")
    assert "later#1" not in statuses(handle)


def test_a_timeout_inside_a_cleanup_limits_it(quorate_cluster):
    @task("flow")
    async def flow(context):
        try:
            await context.step("work", int)
        finally:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(5):
                    await destroy(context)

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(6)

    assert (handle.status(), "forget#1" in statuses(handle)) == ("completed", False)


def test_a_cancel_interrupts_a_sleep_in_a_cleanup(quorate_cluster):
    @task("flow")
    async def flow(context):
        try:
            await context.step("work", int)
        finally:
            await context.sleep("rest", 600)

    handle = started(quorate_cluster, flow)
    handle.cancel()
    settle(quorate_cluster)

    assert handle.status() == "cancelled"


def test_a_retry_goes_on_past_a_failed_cleanup_that_new_code_has_removed(quorate_cluster):
    is_mended = []

    @task("flow")
    async def flow(context):
        try:
            await context.step("work", int)
        finally:
            if not is_mended:
                await context.step("destroy", refuse)
        return await context.step("later", str, 1)

    handle = started(quorate_cluster, flow)
    is_mended.append(True)
    flow.renamed_steps = {"destroy": None}
    handle.retry()

    assert handle.result(timeout=30) == "1"


@pytest.mark.slow
@pytest.mark.parametrize("replay", [False, True])
@pytest.mark.parametrize("cancel_at", [1, 7])
def test_a_timeout_does_not_swallow_a_cancel(quorate_cluster, cancel_at, replay):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        try:
            async with asyncio.timeout(5):
                try:
                    await context.signal("approved")
                except asyncio.CancelledError:
                    await context.sleep("grace", 3)
                    await context.step("release", double.using(delay=20), 1)
                    raise
        except TimeoutError:
            await context.step("charge", calls.append, "charge")

    handle = started(quorate_cluster, flow, double, replay=replay)
    quorate_cluster.advance(cancel_at)
    handle.cancel()
    quorate_cluster.advance(60)

    assert (handle.status(), calls) == ("cancelled", [])


def test_a_task_group_whose_compensation_fails_keeps_the_cancel(quorate_cluster):
    async def branch(context):
        try:
            await context.signal("approved")
        except asyncio.CancelledError:
            await context.step("release", refuse)

    @task("flow")
    async def flow(context):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(branch(context))
        except* StepFailed:
            await context.step("alert", int)
        await context.step("charge", int)

    handle = started(quorate_cluster, flow)
    handle.cancel()
    settle(quorate_cluster)

    assert (handle.status(), list(statuses(handle))[-1]) == ("cancelled", "alert#1")


async def test_a_context_of_a_test_lets_a_cleanup_finish():
    context, calls = Context(), SharedList()

    try:
        context.cancelled.set()
    finally:
        await context.step("destroy", calls.append, "destroy")

    assert calls == ["destroy"]
    with pytest.raises(asyncio.CancelledError):
        await context.step("later", int)


async def locked(context, calls, name):
    await context.step("lock", calls.append, f"lock {name}")
    try:
        yield 1
        yield 2
    finally:
        await context.step("rest", double.using(delay=5), 1)
        await context.step("unlock", calls.append, f"unlock {name}")


@pytest.mark.slow
@pytest.mark.parametrize("replay", [pytest.param(False, marks=pytest.mark.long), True])
@pytest.mark.parametrize("ending", ["fails", "returns", "breaks"])
def test_abandoned_generators_are_closed_before_the_next_step(quorate_cluster, ending, replay):
    calls = SharedList()

    async def loop(context):
        async for _ in locked(context, calls, "a"):
            async for _ in locked(context, calls, "b"):
                if ending == "fails":
                    await context.step("work", refuse)
                if ending == "returns":
                    return
                break
            break

    @task("flow")
    async def flow(context):
        with contextlib.suppress(StepFailed):
            await loop(context)
        await context.step("next", calls.append, "next")

    handle = started(quorate_cluster, flow, double, replay=replay)
    quorate_cluster.advance(60)

    assert calls == ["lock a", "lock b", "unlock b", "unlock a", "next"]
    assert (handle.status(), handle.task()["warnings"]) == ("completed", [])


@pytest.mark.slow
@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize("status", ["completed", "failed", "cancelled"])
def test_an_abandoned_generator_is_closed_before_the_run_ends(quorate_cluster, status, is_kept):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        kept = locked(context, calls, "a")
        async for _ in kept if is_kept else locked(context, calls, "a"):
            if status == "cancelled":
                await context.signal("never")
            try:
                await context.step("work", refuse)
            except StepFailed:
                if status == "completed":
                    return
                raise

    handle = started(quorate_cluster, flow, double)
    if status == "cancelled":
        handle.cancel()
    quorate_cluster.advance(60)

    assert (handle.status(), calls) == (status, ["lock a", "unlock a"])


def test_a_generator_holds_the_branch_around_it_but_no_sibling(quorate_cluster):
    calls = SharedList()

    async def leaves(context):
        async for _ in locked(context, calls, "a"):
            return

    async def sibling(context):
        await context.sleep("short", 1)
        await context.step("beside", calls.append, "beside")

    @task("flow")
    async def flow(context):
        other = asyncio.create_task(sibling(context))
        await asyncio.gather(leaves(context))
        await context.step("next", calls.append, "next")
        await other

    started(quorate_cluster, flow, double)
    quorate_cluster.advance(6)

    assert calls == ["lock a", "beside", "unlock a", "next"]


def test_a_generator_that_other_runs_share_stays_open(quorate_cluster):
    async def count():
        with contextlib.nullcontext():
            for number in range(10):
                yield number

    numbers = count()

    @task("flow")
    async def flow(context):
        await context.step("work", int)
        return await anext(numbers)

    quorate_cluster.serve(flow)

    assert [flow.submit().result(timeout=30) for _ in range(2)] == [0, 1]


@pytest.mark.slow
def test_a_generator_that_fails_while_it_is_closed_gives_a_warning(quorate_cluster):
    async def pages(context):
        try:
            yield await context.step("lock", int)
        finally:
            await context.step("unlock", refuse)

    @task("flow")
    async def flow(context):
        async for _ in pages(context):
            break

    (warning,) = started(quorate_cluster, flow).task()["warnings"]

    assert "pages() raised StepFailed while it was closed" in warning


@pytest.mark.slow
@pytest.mark.parametrize("as_child", [False, True])
def test_a_retry_goes_on_past_a_logout_that_is_no_compensation(quorate_cluster, as_child):
    calls = SharedList()

    async def pay(context):
        try:
            await context.step("charge", calls.append, "charge")
            await context.step("receipt", lambda: "logout" in calls or refuse())
        finally:
            with context.compensating(False):
                await context.step("logout", calls.append, "logout")

    child = task("pay")(pay)

    @task("flow")
    async def flow(context):
        await (context.step("pay", child) if as_child else pay(context))

    handle = started(quorate_cluster, flow, child)
    error = handle.task()["error"]
    handle.retry()

    assert (handle.ended(timeout=30)["status"], calls) == ("completed", ["charge", "logout"])
    assert "would fail again" not in error


@pytest.mark.slow
@pytest.mark.parametrize("replay", [pytest.param(False, marks=pytest.mark.long), True])
@pytest.mark.parametrize("how", ["left", "kept", "inside", "in a branch"])
def test_a_restart_waits_for_the_cleanup_of_a_generator(quorate_cluster, how, replay):
    calls = SharedList()

    async def turn(context):
        kept = locked(context, calls, "a") if how == "kept" else None
        async for _ in kept or locked(context, calls, "a"):
            if how != "inside":
                break
            context.restart(1)
        context.restart(1)

    @task("flow", max_attempts=1)
    async def flow(context):
        if context.last_checkpoint:
            return await context.step("next", calls.append, "next")
        try:
            if how == "in a branch":
                await asyncio.gather(turn(context), context.signal("never"))
            await turn(context)
        except asyncio.CancelledError:
            await context.step("undo", calls.append, "undo")
            raise

    handle = started(quorate_cluster, flow, double, replay=replay)
    marks = {each["name"]: each.get("compensates") for each in handle.steps()}
    quorate_cluster.advance(6)

    assert (handle.status(), calls) == ("completed", ["lock a", "unlock a", "next"])
    assert not handle.task()["warnings"]
    assert marks["rest#1"] == "cleanup"  # A worker of 0.5.0 would stop at a compensation.


@pytest.mark.slow
@pytest.mark.parametrize("is_plain", [False, True])
def test_a_restart_warns_of_the_cleanup_around_it(quorate_cluster, is_plain):
    calls = SharedList()

    def plain(context):
        try:
            context.last_checkpoint or context.restart(1)
        finally:
            context.step("log out", calls.append, context.last_checkpoint).result()

    async def awaiting(context):
        try:
            context.last_checkpoint or context.restart(1)
        finally:
            await context.step("log out", calls.append, context.last_checkpoint)

    handle = started(quorate_cluster, task("flow")(plain if is_plain else awaiting))

    (warning,) = handle.ended(timeout=30)["warnings"]
    assert (calls, "has skipped the cleanup 'log out'" in warning) == ([1], True)


@pytest.mark.slow
def test_the_generator_of_a_branch_is_closed_before_the_one_around_it(quorate_cluster):
    calls = SharedList()

    async def outer(context):
        try:
            yield
        finally:
            await context.step("leave", calls.append, "leave")

    async def branch(context):
        async for _ in locked(context, calls, "a"):
            break

    @task("flow")
    async def flow(context):
        async for _ in outer(context):
            await asyncio.gather(branch(context))
            break

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(6)

    assert (handle.status(), calls) == ("completed", ["lock a", "unlock a", "leave"])
