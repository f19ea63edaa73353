"""Functions with rate limits, judged by the times at which they are called."""

from __future__ import annotations

import asyncio

import pytest

from quorate import BlockingClient, Limit, Retry, task
from quorate.cluster.state_machine.workflows.steps import step_limits
from tests.cluster.state_machine.forms import sources_only
from tests.shared_list import SharedList
from tests.worker.steps.trail import settle, started, statuses

MODEL = Limit("model", rate="6/minute", per="tenant")


def set_limit(cluster, **settings):
    with BlockingClient(cluster.url) as client:
        client.set_limit("model", rate="6/minute", per="tenant", **settings)


def limited(cluster, *handlers, **settings):
    set_limit(cluster, **settings)
    cluster.serve(*handlers)


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_workflow_holds_no_worker_while_it_waits_for_its_limit(quorate_cluster, is_async):
    calls = SharedList()

    def note(number):
        calls.append(number)

    def plain(context):
        for number in range(2):
            context.step("call", note, number).using(limits=[MODEL]).result()

    async def concurrent(context):
        steps = [context.step("call", note, number) for number in range(2)]
        await asyncio.gather(*[each.using(limits=[MODEL]) for each in steps])

    flow = task("flow")(concurrent if is_async else plain)
    limited(quorate_cluster, flow)
    handle = flow.submit()
    quorate_cluster.advance(5)
    waiting = handle.task()

    assert (waiting["status"], calls) == ("blocked", [0])
    assert waiting["waiting_detail"] == "the task waits for the limit model of 'call#2'"
    assert handle.steps()[-1]["limits"] == {"model": 1}
    quorate_cluster.advance(6)
    assert (handle.status(), calls) == ("completed", [0, 1])


@pytest.mark.slow
@sources_only
def test_a_worker_that_learns_of_a_start_too_late_asks_again(quorate_cluster, monkeypatch):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        await context.step("call", calls.append, 1).using(limits=[MODEL])

    limited(quorate_cluster, flow)
    with monkeypatch.context() as patch:
        patch.setattr(step_limits, "LATE_MS", -1)
        handle = flow.submit()
        quorate_cluster.advance(1)
    assert (handle.status(), calls) == ("blocked", [])

    quorate_cluster.advance(10)

    assert (handle.status(), calls) == ("completed", [1])


def test_a_limit_with_a_concurrency_fails_the_task_until_it_is_corrected(quorate_cluster):
    @task("flow")
    async def flow(context):
        return await context.step("call", int).using(limits=["model"])

    limited(quorate_cluster, flow, concurrency=3)
    handle = flow.submit()
    settle(quorate_cluster)
    assert "which has a concurrency of 3" in handle.task()["error"]

    set_limit(quorate_cluster, concurrency=None)
    handle.retry()
    settle(quorate_cluster)

    assert handle.result() == 0


def test_a_cancel_or_a_deadline_ends_the_wait_without_a_call(quorate_cluster):
    calls = SharedList()

    @task("flow")
    async def flow(context, seconds):
        call = context.step("call", calls.append, seconds).using(limits={MODEL: 100})
        return (await context.first(call, context.sleep("deadline", seconds))).name

    limited(quorate_cluster, flow)
    first = flow.submit(1)
    quorate_cluster.advance(1)
    late, cancelled = flow.submit(30), flow.submit(900)
    quorate_cluster.advance(31)
    cancelled.cancel()
    settle(quorate_cluster)

    assert (first.result(), late.result(), calls) == ("call#1", "deadline#1", [1])
    assert (cancelled.status(), statuses(cancelled)["call#1"]) == ("cancelled", "cancelled")


@pytest.mark.slow
def test_a_function_pauses_its_limit_for_its_tenant(quorate_cluster):
    calls = SharedList()

    def call(name):
        calls.append(name)
        if len(calls) == 1:
            raise Retry(after=100, pause=MODEL)

    @task("flow")
    async def flow(context, name):
        await context.step("call", call, name).using(limits=[MODEL])

    limited(quorate_cluster, flow)
    flow.using(tenant="x").submit("first")
    quorate_cluster.advance(20)
    flow.using(tenant="x").submit("same")
    flow.using(tenant="y").submit("other")
    quorate_cluster.advance(70)
    assert calls == ["first", "other"]

    quorate_cluster.advance(30)

    assert sorted(calls[2:]) == ["first", "same"]


def test_bad_limits_name_the_step_and_the_value(quorate_cluster):
    @task("flow", max_attempts=1)
    async def flow(context):
        await context.step("call", int).using(limits={"model": -1})

    error = started(quorate_cluster, flow).task()["error"]

    assert "step 'call#1', option limits.model: " in error
    assert error.endswith("not -1")


@pytest.mark.slow
def test_pending_tasks_do_not_starve_functions(quorate_cluster):
    calls = SharedList()

    @task("flow")
    async def flow(context):
        for _ in range(2):
            await context.step("call", calls.append, "step").using(limits=[MODEL])

    @task("plain", limits=[MODEL])
    async def plain():
        calls.append("task")

    limited(quorate_cluster, flow, plain)
    for _ in range(10):
        plain.submit()
    flow.submit()
    quorate_cluster.advance(35)

    assert calls == ["task", "step", "step", "task"]
