"""Each function has its own attempts, backoff and timeout."""

from __future__ import annotations

import asyncio
from collections import Counter
from datetime import timedelta

import pytest

from quorate import Context, Retry, middleware, task
from tests.waiting import until
from tests.worker.steps.flows import double
from tests.worker.steps.trail import settle, started, statuses


def offline():
    raise OSError("offline")


@pytest.mark.slow
def test_each_of_many_functions_gets_exactly_its_attempts(quorate_cluster):
    calls = Counter()

    def call(number):
        calls[number] += 1
        if number % 10 == 0 and calls[number] <= number // 10 % 6:
            raise OSError("offline")

    @task("flow", max_attempts=4)
    async def flow(context):
        await context.all(context.step("call", call, number) for number in range(60))

    started(quorate_cluster, flow)

    assert calls == {n: 1 if n % 10 else min(n // 10 % 6 + 1, 4) for n in range(60)}


def test_a_deadline_wins_against_a_backoff(quorate_cluster):
    @task("flow", backoff={"initial": 600})
    async def flow(context):
        return (await context.first(context.step("ask", offline), context.sleep("limit", 30))).name

    quorate_cluster.serve(flow)
    handle = flow.submit()
    quorate_cluster.advance(1)
    waiting = handle.task()
    quorate_cluster.advance(30)

    assert (waiting["status"], waiting["error"]) == ("retrying", "OSError: offline")
    assert (handle.task()["result"], statuses(handle)["ask#1"]) == ("limit#1", "cancelled")


def test_a_step_can_have_more_attempts_and_another_backoff_than_its_task(quorate_cluster):
    seen = []

    def ask(context):
        seen.append((context.attempt, context.is_last_attempt))
        offline()

    @task("flow", max_attempts=1)
    def flow(context):
        backoff = {"initial": timedelta(hours=1), "multiplier": 1, "jitter": 0}
        context.step("ask", ask, context).using(max_attempts=3, backoff=backoff).result()

    quorate_cluster.serve(flow)
    handle = flow.submit()
    quorate_cluster.advance(timedelta(minutes=119))
    assert (len(seen), handle.steps()[0]["failed_attempts"]) == (2, 2)
    quorate_cluster.advance(timedelta(minutes=2))

    assert (handle.status(), seen) == ("failed", [(1, False), (2, False), (3, True)])


def test_a_child_takes_the_same_options(quorate_cluster):
    @task("flow")
    async def flow(context):
        await context.step("child", double, 1).using(max_attempts=9)

    started(quorate_cluster, flow, double)

    assert quorate_cluster.submitted(double)[0]["max_attempts"] == 9


def test_a_function_is_tried_again_while_another_one_runs(quorate_cluster):
    @task("flow", backoff={"initial": 0.01})
    async def flow(context):
        flaky = context.step("flaky", lambda: context.attempt if context.attempt > 2 else offline())
        return await (await context.first(flaky, context.step("watch", asyncio.Event().wait)))

    ended = started(quorate_cluster, flow).task()

    assert (ended["result"], ended["deliveries"]) == (3, 1)


def test_middleware_can_turn_the_exception_of_a_function_into_a_snooze(quorate_cluster):
    @middleware
    def snooze(_context):
        try:
            yield
        except OSError as error:
            raise Retry(after=100, counts=False) from error

    attempts = []

    @task("flow", max_attempts=2)
    async def flow(context):
        await context.step("ask", lambda: attempts.append(context.attempt) or offline())

    quorate_cluster.serve(flow, middleware=[snooze])
    flow.submit()
    quorate_cluster.advance(350)

    assert attempts == [1, 1, 1, 1]


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [True, False])
def test_a_step_that_times_out_keeps_its_key_for_a_retry(quorate_cluster, is_async):
    keys = []

    class Endless:  # Python would warn of a coroutine that times out before it is awaited.
        def __await__(self):
            return asyncio.Event().wait().__await__()

    def ask(context):
        keys.append(context.step_key)
        return Endless() if is_async else context.cancelled.wait(30)

    @task("flow")
    def flow(context):
        context.step("ask", ask, context).using(timeout=0.02, max_attempts=2).result()

    handle = started(quorate_cluster, flow)
    handle.retry()
    settle(quorate_cluster)

    assert "'ask#1' failed: TimeoutError: the step took more than 0.02 s" in handle.task()["error"]
    assert until(lambda: len(keys) == 4 and len(set(keys))) == 1


@pytest.mark.slow
def test_the_timeout_of_a_step_may_be_longer_than_that_of_its_task(quorate_cluster):
    @task("flow", timeout=1.5, max_attempts=1)
    async def flow(context):
        await context.step("ask", asyncio.Event().wait).using(timeout=2.5)

    assert "the step took more than 2.5 s" in started(quorate_cluster, flow).task()["error"]


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"max_attempts": 0}, "'ask#1', option max_attempts: must be .* 1 .*0"),
        ({"timeout": "soon"}, "option timeout: must be .*soon"),
        ({"backoff": {"jitter": 2}}, r"option backoff\.jitter: must be"),
        ({"retries": 3}, "unknown option 'retries': it takes max_attempts, backoff, timeout"),
    ],
)
def test_an_invalid_option_is_refused_at_once(options, error):
    with pytest.raises((TypeError, ValueError), match=error):
        Context().step("ask", int).using(**options)


def test_a_sleep_takes_no_options():
    with pytest.raises(TypeError, match="only a function or a child takes options"):
        Context().sleep("rest", 1).using(timeout=1)


def test_a_function_whose_result_cannot_be_stored_is_not_repeated_by_a_retry(quorate_cluster):
    keys = []

    def charge(context) -> str:
        keys.append(context.step_key)
        return object()

    @task("flow")
    async def flow(context):
        return await context.step("charge", charge, context)

    handle = started(quorate_cluster, flow)
    handle.retry()

    assert "uses the result of step 'charge#1'" in handle.ended(timeout=30)["error"]
    assert len(keys) == 1
