"""A handler that runs again goes on where it was, with the same values."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial

import pytest

from quorate import (
    BlockingClient,
    GiveUp,
    StepFailed,
    middleware,
    task,
)
from tests.shared_list import SharedList
from tests.waiting import until
from tests.worker.steps.flows import double
from tests.worker.steps.trail import begun_earlier, settle, started


@dataclass
class Price:
    amount: Decimal
    size: tuple[int, int]


def test_a_finally_block_runs_no_step_at_a_suspension(quorate_cluster):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        try:
            await context.step("boot", calls.append, "boot")
            await context.sleep("rest", timedelta(days=3))
            await context.step("use", calls.append, "use")
        finally:
            await context.step("stop", calls.append, "stop")

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(timedelta(days=2.9))
    assert calls == ["boot"]
    quorate_cluster.advance(timedelta(days=0.2))

    assert (handle.status(), calls) == ("completed", ["boot", "use", "stop"])


def test_what_a_suspended_handler_returns_is_ignored(quorate_cluster):
    @task("flow")
    async def flow(context):
        try:
            return await context.signal("number", int)
        except BaseException:  # noqa: BLE001 - This is the mistake under test.
            return -1

    handle = started(quorate_cluster, flow)
    assert (handle.status(), handle.task()["attempts"]) == ("blocked", 0)
    handle.signal("number", 7)

    assert handle.result(timeout=30) == 7


@pytest.mark.slow
@pytest.mark.parametrize("replay", [False, True])
def test_each_branch_gets_its_own_results_in_any_order(quorate_cluster, replay):
    async def branch(context, name, seconds):
        await context.sleep(f"rest {name}", seconds)
        return [await context.step(name, str, f"{name}{n}") for n in range(2)]

    @task("flow")
    async def flow(context):
        return await asyncio.gather(branch(context, "a", 20), branch(context, "b", 10))

    handle = started(quorate_cluster, flow, replay=replay)
    quorate_cluster.advance(21)

    assert handle.result(timeout=30) == [["a0", "a1"], ["b0", "b1"]]


@pytest.mark.parametrize("seconds", [0, 10])
def test_one_name_in_two_branches_fails_the_task(quorate_cluster, seconds):
    async def branch(context, seconds):
        if seconds:
            await context.sleep("rest", seconds)
        await context.step("same", int, seconds)

    @task("flow")
    async def flow(context):
        await asyncio.gather(branch(context, seconds), branch(context, 0))

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(seconds)

    assert (handle.status(), handle.task()["attempts"]) == ("failed", 1)
    assert "branches use the step name 'same'" in handle.task()["error"]


def test_branches_that_follow_each_other_may_share_a_name(quorate_cluster):
    @task("flow")
    async def flow(context):
        async def count(number):
            return await context.step("count", int, number)

        numbers = [await count(0), *await asyncio.gather(count(1)), *await asyncio.gather(count(2))]
        async with asyncio.TaskGroup() as group:
            last = group.create_task(context.step("count", int, 3))
        return [*numbers, last.result()]

    assert started(quorate_cluster, flow, replay=True).result(timeout=30) == [0, 1, 2, 3]


@pytest.mark.slow
def test_versions_with_other_steps_take_turns_in_an_older_workflow(quorate_cluster):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        for name in ("cda", "abc")[context.deliveries % 2 == 0]:
            await context.step(name, calls.append, name)
        for _ in range(3):
            await context.sleep("rest", 10)

    handle = begun_earlier(quorate_cluster, flow, replay=3)
    quorate_cluster.advance(31)

    assert (handle.status(), calls) == ("completed", list("abcd"))


@pytest.mark.parametrize("change", ["kind", "type"])
def test_a_version_that_does_not_fit_leaves_the_task_to_another(quorate_cluster, change):
    @task("flow")
    async def flow(context):
        if context.deliveries != 2:
            await context.step("a", str, "text")
        else:
            with contextlib.suppress(Exception):
                await (context.sleep("a", 1) if change == "kind" else context.step("a", int))
        await context.signal("go")

    handle = started(quorate_cluster, flow.using(max_attempts=1))
    handle.signal("go")
    settle(quorate_cluster)

    (retry,) = [each for each in BlockingClient().task_events(handle.id) if each.get("error")]
    assert retry["error"].startswith("steps_changed: step 'a#1'")
    assert handle.status() == "completed"


def test_a_replay_sees_the_same_values_and_failures(quorate_cluster):
    seen = []

    def price(amount) -> Price:
        return Price(Decimal(amount), (1, 2))

    def refuse():
        raise OSError(5, "no")

    @task("flow", max_attempts=1)
    async def flow(context):
        values = [
            await context.step("a", partial(price, "1.10")),
            await context.step("b", lambda: (1,)),
        ]
        try:
            await context.step("refuse", refuse)
        except StepFailed as failed:
            values += [failed.step, failed.status, failed.error, failed.exception_type]
            seen.append([*values, failed.attributes["errno"]])
        await context.sleep("rest", datetime.now(UTC) + timedelta(seconds=10))

    started(quorate_cluster, flow)
    quorate_cluster.advance(11)

    failure = ["refuse#1", "failed", "OSError: [Errno 5] no", "OSError", 5]
    assert seen == 2 * [[price("1.10"), (1,), *failure]]


def test_changing_a_result_does_not_change_the_next_replay(quorate_cluster):
    @task("flow")
    async def flow(context):
        messages = await context.step("load", list, ["x" * 5_000])
        for _ in range(3):
            messages.append(await context.step("child", double, len(messages)))
        return messages[1:]

    assert started(quorate_cluster, flow, double).result(timeout=30) == [2, 4, 6]


@pytest.mark.slow
def test_arguments_do_not_count_towards_the_limits(quorate_cluster):
    @task("flow")
    async def flow(context):
        return sum([await context.step("ask", len, "x" * 800_000) for _ in range(100)])

    assert started(quorate_cluster, flow).result(timeout=30) == 80_000_000


def test_timeout_and_ttl_do_not_count_a_sleep(quorate_cluster):
    @task("flow", timeout=2, ttl=2)
    async def flow(context):
        await context.sleep("rest", 10)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(11)

    assert (handle.status(), handle.task()["deliveries"]) == ("completed", 2)


@pytest.mark.slow
def test_a_test_of_replays_finds_names_that_change(quorate_cluster):
    numbers = itertools.count()

    @task("flow")
    async def flow(context):
        await context.step(f"send {(number := next(numbers))}", int, number)

    quorate_cluster.serve(flow, replay=True)
    flow.submit()

    with pytest.raises(GiveUp, match="'send 0#1' was saved by an earlier run"):
        quorate_cluster.run_until_idle()


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [True, False])
def test_a_test_of_replays_finds_a_query_that_skips_all_steps(quorate_cluster, is_async):
    paid, shipped = [], []

    async def on_loop(context):
        if not paid:
            await context.step("pay", lambda: paid.append(1))
            await context.step("ship", lambda: shipped.append(1))

    def on_thread(context):
        if not paid:
            context.step("pay", lambda: paid.append(1)).result()
            context.step("ship", lambda: shipped.append(1)).result()

    quorate_cluster.serve(flow := task("flow")(on_loop if is_async else on_thread), replay=True)
    flow.submit()

    with pytest.raises(GiveUp, match="'pay#1' was saved by an earlier run"):
        quorate_cluster.run_until_idle()


@pytest.mark.slow
def test_a_replay_without_a_step_does_not_leave_a_compensation_half_done(quorate_cluster):
    refunded = []

    @task("flow")
    async def flow(context):
        if refunded:
            return
        try:
            await context.step("ship", int, "no").using(max_attempts=1)
        except StepFailed:
            await context.step("refund", lambda: refunded.append(1))
            await context.sleep("rest", 60)
            await context.step("release", int)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(61)

    assert handle.status() == "failed"
    assert "began to compensate with the step 'refund#1'" in handle.task()["error"]


@pytest.mark.slow
def test_middleware_sees_a_normal_end_or_the_exception_of_a_function(quorate_cluster):
    ends = []

    @middleware
    def watch(_context):
        try:
            yield
        except BaseException as error:
            ends.append(type(error))
            raise
        ends.append(None)

    @task("flow")
    async def flow(context):
        await context.step("divide", lambda: 1 / (context.attempt - 1))
        await context.signal("go")

    started(quorate_cluster, flow, middleware=[watch])

    assert ends == [ZeroDivisionError, None]


@pytest.mark.slow
def test_a_draining_worker_saves_its_step_and_leaves_the_rest(quorate_cluster):
    calls, go = SharedList(), threading.Event()

    @task("flow")
    async def flow(context):
        try:
            await context.step("slow", lambda: calls.append("slow") or go.wait(30))
            while context.deliveries == 1:
                await context.step("more", int)
        except asyncio.CancelledError:
            await context.step("undo", calls.append, "undo")

    quorate_cluster.serve(flow)
    handle = flow.submit()
    until(lambda: calls)
    BlockingClient().drain(handle.task()["worker_id"])
    go.set()
    quorate_cluster.serve(flow)

    assert (handle.ended(timeout=30)["status"], calls) == ("completed", ["slow"])
