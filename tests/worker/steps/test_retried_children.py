"""A retry has the same effects whether code is called directly or as a child."""

from __future__ import annotations

import asyncio
import threading

import pytest

from quorate import BlockingClient, GiveUp, StepFailed, task
from quorate.cluster.state_machine.workflows import resuming
from tests.waiting import until
from tests.worker.steps.test_changed_code import deployed
from tests.worker.steps.trail import settle, started

effects: list[str] = []
keys: dict[str, set[str]] = {}
broken: dict[str, Exception] = {}


@pytest.fixture(autouse=True)
def _forget():
    for each in (effects, keys, broken):
        each.clear()


async def do(context, name):
    def act():
        keys.setdefault(name, set()).add(context.step_key)
        if name in broken:
            raise broken[name]
        effects.append(name)

    await context.step(name, act)


@task("order", max_attempts=1)
async def order(context, item="book"):
    await do(context, f"charge {item}")
    await do(context, f"ship {item}")


@task("saga", max_attempts=1)
async def saga(context):
    await do(context, "reserve")
    try:
        await do(context, "pay")
    except StepFailed:
        await do(context, "release")
        raise


@task("nest", max_attempts=1)
async def nest(context, depth, leaf):
    inner = {"order": order, "saga": saga}[leaf]
    await (context.step("in", nest, depth - 1, leaf) if depth else context.step("in", inner))


def run(cluster, depth, leaf):
    cluster.serve(nest, order, saga)
    handle = nest.submit(depth, leaf)
    settle(cluster)
    return handle


def descendant(handle, levels):
    with BlockingClient() as client:
        found = handle.id
        for _ in range(levels):
            found = client.steps(found)[-1]["task_id"]
    return found


def retried(cluster, handle, **options):
    broken.clear()
    answer = handle.retry(**options)
    settle(cluster)
    return answer


@pytest.mark.slow
@pytest.mark.parametrize("depth", [0, pytest.param(2, marks=pytest.mark.long)])
@pytest.mark.parametrize("how", ["id", "filter", "dead letters"])
def test_a_retry_resumes_a_failed_child(quorate_cluster, depth, how):
    broken["ship book"] = GiveUp("no van")
    handle = run(quorate_cluster, depth, "order")
    child = descendant(handle, depth + 1)
    broken.clear()

    with BlockingClient() as client:
        retry = {"id": handle.retry, "dead letters": client.retry_dead_letters}
        retry.get(how, lambda: client.retry_tasks(type="nest"))()
        until(lambda: not client.operations())
    settle(quorate_cluster)

    assert effects == ["charge book", "ship book"]
    assert (handle.task()["status"], descendant(handle, depth + 1)) == ("completed", child)


@pytest.mark.slow
@pytest.mark.parametrize("depth", [0, 2])
def test_a_child_that_has_compensated_stops_the_retry_until_it_starts_over(quorate_cluster, depth):
    broken["pay"] = GiveUp("declined")
    handle = run(quorate_cluster, depth, "saga")
    child = descendant(handle, depth + 1)

    retried(quorate_cluster, handle)
    error, before = handle.task()["error"], list(effects)
    with BlockingClient() as client:
        retried(quorate_cluster, client.handle(child), from_step="reserve", keep_keys=False)

    assert "has compensated" in error
    assert f"quorate resume {child} --dry-run" in error
    assert (before, effects[2:]) == (["reserve", "release"], ["reserve", "pay"])
    assert handle.task()["status"] == "completed"


def test_a_retry_finishes_the_compensation_of_a_child(quorate_cluster):
    broken.update(pay=GiveUp("declined"), release=GiveUp("down"))
    handle = run(quorate_cluster, 0, "saga")

    retried(quorate_cluster, handle)

    assert effects == ["reserve", "release"]


@task("flow", max_attempts=1)
async def shopping(context):
    await context.all(context.step(item, order, item) for item in ("book", "pen"))


@task("flow", max_attempts=1)
async def changed(context):
    try:
        await context.all(context.step("book", order, "book"), context.step("pen", order, "ink"))
    except StepFailed:
        await do(context, "refund")


@pytest.mark.slow
def test_changed_data_stop_the_retry_unseen_and_one_child_can_go_on_as_it_is(quorate_cluster):
    broken.update({"ship book": GiveUp("no van"), "ship pen": GiveUp("no van")})
    handle = started(quorate_cluster, shopping, order)
    pen = descendant(handle, 1)
    deployed(quorate_cluster, changed, order)
    effects.clear()

    retried(quorate_cluster, handle)
    error, before = handle.task()["error"], list(effects)
    with BlockingClient() as client:
        retried(quorate_cluster, client.handle(pen))

    assert (before, f"quorate resume {pen}" in error) == (["ship book"], True)
    assert sorted(effects) == ["ship book", "ship pen"]


def test_a_stop_waits_for_the_other_children_and_interrupts_a_running_parent(quorate_cluster):
    hangs = threading.Event()

    async def linger():
        if hangs.is_set():
            hangs.clear()
            await asyncio.Event().wait()
        raise GiveUp("first run")

    @task("waits")
    async def waits(context):
        await do(context, "ask")
        await context.signal("go")
        await do(context, "answer")

    @task("flow", max_attempts=1)
    async def flow(context):
        lingering = context.step("linger", linger)
        await context.all(context.step("saga", saga), context.step("waits", waits), lingering)

    broken.update(pay=GiveUp("declined"), ask=GiveUp("down"))
    handle = started(quorate_cluster, flow, saga, waits)
    hangs.set()

    retried(quorate_cluster, handle)
    waiting = handle.task()
    with BlockingClient() as client:
        client.signal(next(s["task_id"] for s in handle.steps() if s["name"] == "waits#1"), "go")
    settle(quorate_cluster)

    assert (waiting["status"], "cannot go on" in waiting["warnings"][0]) == ("blocked", True)
    assert effects == ["reserve", "release", "ask", "answer"]
    assert "how it can start over" in handle.task()["error"]


@pytest.mark.slow
@pytest.mark.parametrize("data", ["x", "x" * 1_100_000], ids=["small", "large"])
def test_a_worker_sends_fewer_children_if_too_many_would_resume(quorate_cluster, monkeypatch, data):
    monkeypatch.setattr(resuming, "RESUMED_MAX", 1)

    @task("part", max_attempts=1)
    async def part(context, item, _data):
        await order(context, item)

    @task("flow", max_attempts=1)
    async def flow(context):
        await context.all(context.step("part", part, item, data) for item in "abc")

    broken.update({f"ship {item}": GiveUp("no van") for item in "abc"})
    handle = started(quorate_cluster, flow, part)

    retried(quorate_cluster, handle)

    assert (handle.status(), len(effects)) == ("completed", 6)
