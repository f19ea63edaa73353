"""Each signal is read once, and each race has one winner."""

from __future__ import annotations

import asyncio
import threading

import pytest

from quorate import (
    BlockingClient,
    GiveUp,
    task,
)
from tests.waiting import until
from tests.worker.steps.flows import double
from tests.worker.steps.trail import settle, started, statuses


@task("reader")
async def reader(context):
    seen = []
    for _ in range(3):
        try:
            seen.append(await context.signal("news", timeout=10))
        except TimeoutError:
            seen.append("timeout")
    return seen


def test_a_timeout_replays_as_one_and_null_is_a_signal(quorate_cluster):
    handle = started(quorate_cluster, reader)

    quorate_cluster.advance(11)
    handle.signal("news", None)
    settle(quorate_cluster)
    assert statuses(handle)["timeout:news#2"] == "cancelled"
    handle.signal("news", 1)

    assert handle.result(timeout=30) == ["timeout", None, 1]


def test_an_early_signal_that_is_repeated_is_read_once(quorate_cluster):
    handle = reader.submit()
    for _ in range(2):
        handle.signal("news", "early", id="one")

    quorate_cluster.serve(reader)
    quorate_cluster.advance(21)

    assert handle.result(timeout=30) == ["early", "timeout", "timeout"]
    assert handle.signal("news", "early", id="one")["duplicate"]


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "place"), [(1, 0), (11, 1)])
def test_the_log_decides_between_a_signal_and_its_timeout(quorate_cluster, seconds, place):
    handle = started(quorate_cluster, reader)
    BlockingClient().pause_queue("default")

    quorate_cluster.advance(seconds)
    handle.signal("news", "sent")
    quorate_cluster.advance(11)
    BlockingClient().resume_queue("default")
    quorate_cluster.advance(21)

    assert handle.result(timeout=30).index("sent") == place


@pytest.mark.slow
@pytest.mark.parametrize("replay", [False, True])
def test_a_losing_signal_is_left_for_the_next_race(quorate_cluster, replay):
    @task("flow")
    async def flow(context):
        seen = []
        while len(seen) < 4:
            racers = context.signal("a"), context.signal("b"), context.sleep("idle", 60)
            seen.append(await (await context.first(*racers)))
        return seen

    handle = started(quorate_cluster, flow, replay=replay)
    for number, name in enumerate("baab"):
        handle.signal(name, number)

    assert handle.result(timeout=30) == [0, 1, 2, 3]


@pytest.mark.slow
def test_signals_that_arrive_during_restarts_are_read_in_order(quorate_cluster):
    @task("flow")
    async def flow(context):
        pair = await context.all([context.signal("n"), context.signal("n")])
        seen = [*(context.last_checkpoint or []), *pair]
        return seen if len(seen) == 30 else await context.restart(seen)

    handle = started(quorate_cluster, flow)
    for number in range(30):
        handle.signal("n", number)

    assert handle.result(timeout=30) == list(range(30))


def test_an_uncaught_timeout_is_a_dead_letter_that_can_wait_again(quorate_cluster):
    @task("flow")
    async def flow(context):
        return await context.signal("approved", bool, timeout=10)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(11)
    assert (handle.status(), handle.task()["attempts"]) == ("failed", 1)
    assert "resume ID --from 'timeout:approved#1'`" in handle.task()["error"]

    handle.retry(from_step="timeout:approved#1")
    handle.signal("approved", True)

    assert handle.result(timeout=30) is True


def test_a_signal_interrupts_the_losers_that_are_running(quorate_cluster):
    calls = []

    async def hang():
        calls.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            calls.append("stopped")

    @task("flow")
    async def flow(context):
        work = context.all([context.step("hang", hang), context.step("child", double, 1)])
        winner = await context.first(work, context.signal("stop"))
        await context.signal("end")
        return winner.name

    quorate_cluster.serve(flow)
    handle = flow.submit()
    until(handle.steps)
    handle.signal("stop")
    settle(quorate_cluster)
    assert quorate_cluster.submitted(double)[0].status == "cancelled"
    handle.signal("end")

    assert (handle.result(timeout=30), calls) == ("signal:stop#1", ["begun", "stopped"])


def test_a_race_does_not_wait_for_a_thread_that_has_lost(quorate_cluster):
    end = threading.Event()

    @task("flow")
    async def flow(context):
        slow = context.step("slow", end.wait, 60)
        await context.first(slow, context.sleep("limit", 0.01))
        await slow

    handle = started(quorate_cluster, flow)
    end.set()

    assert handle.task()["error"] == "StepFailed: step 'slow#1' was cancelled"


def test_each_child_can_have_its_own_deadline(quorate_cluster):
    @task("flow")
    async def flow(context):
        children = [context.step("c", double.using(delay=delay), 1) for delay in (20, 5)]
        races = (context.first(each, context.sleep("limit", 10)) for each in children)
        return [winner.name for winner in await context.all(races)]

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(30)

    assert handle.result(timeout=30) == ["limit#1", "c#2"]
    assert [each.status for each in quorate_cluster.submitted(double)] == ["cancelled", "completed"]


@pytest.mark.slow
@pytest.mark.parametrize("replay", [False, True])
@pytest.mark.parametrize("timeout", [None, 600])
def test_a_retry_skips_a_signal_that_does_not_fit(quorate_cluster, timeout, replay):
    @task("flow")
    async def flow(context):
        return [await context.signal("n", int, timeout=timeout) for _ in range(2)]

    handle = started(quorate_cluster, flow, replay=replay)
    for wrong in ("one", "two"):
        handle.signal("n", wrong)
        assert handle.ended(timeout=30)["error"].endswith(f"must be int, not {wrong!r}")
        handle.retry()
        settle(quorate_cluster)
    handle.signal("n", 1)
    handle.signal("n", 2)

    assert handle.result(timeout=30) == [1, 2]


def test_a_rejected_signal_is_read_by_new_code_but_not_behind_a_compensation(quorate_cluster):
    hints = [int]

    @task("flow")
    async def flow(context):
        await context.step("reserve", int)
        try:
            return await context.signal("n", hints[-1])
        except ValueError as error:
            await context.step("release", double, 1)
            raise GiveUp("released") from error

    handle = started(quorate_cluster, flow, double)
    handle.signal("n", "one")
    settle(quorate_cluster)
    hints.append(str)

    handle.retry()
    assert handle.ended(timeout=30)["error"].startswith("released. To start over")
    handle.retry(from_step="reserve#1", keep_keys=False, signals="keep")

    assert handle.result(timeout=30) == "one"


@pytest.mark.slow
def test_all_gives_a_tuple_for_several_arguments_and_a_list_for_an_iterable(quorate_cluster):
    @task("mixed")
    async def mixed(context):
        def one():
            return context.step("one", int, 1)

        results = [
            await context.all(context.step("a", double, 2), context.step("b", str, 3)),
            await context.all(one()),
            await context.all(),
            await context.all((one(), one())),
            await context.all(steps=[one()]),
            await context.all([]),
        ]
        return repr(results)

    handle = started(quorate_cluster, mixed, double)

    assert handle.result(timeout=30) == repr([(4, "3"), (1,), (), [1, 1], [1], []])
