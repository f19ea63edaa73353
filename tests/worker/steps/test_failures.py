"""Steps that fail, retries of workflows, and mistakes in a handler's code."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter

import pytest

from quorate import (
    BlockingClient,
    GiveUp,
    Retry,
    StepFailed,
    task,
)
from tests.shared_list import SharedList
from tests.worker.steps.flows import double
from tests.worker.steps.trail import settle, started


def test_each_step_has_all_the_attempts(quorate_cluster):
    attempts, keys, undone = [], Counter(), []

    async def flaky(context):
        attempts.append(context.attempt)
        keys[context.step_key] += 1
        if keys[context.step_key] < 4:
            raise OSError("offline")

    @task("flow", max_attempts=4)
    async def flow(context):
        try:
            for _ in range(10):
                await context.step("call", flaky, context)
        except Exception as error:  # noqa: BLE001 - As users write it.
            undone.append(error)

    handle = started(quorate_cluster, flow)

    assert (handle.status(), attempts, undone) == ("completed", [1, 2, 3, 4] * 10, [])


def test_a_snooze_in_a_function_uses_no_attempt(quorate_cluster):
    def poll(context):
        if context.deliveries < 3:
            raise Retry(after=60, counts=False)
        return context.deliveries

    @task("flow", max_attempts=1)
    async def flow(context):
        return await context.step("poll", poll, context)

    assert started(quorate_cluster, flow).result(timeout=30) == 3


@pytest.mark.parametrize("error", [OSError, GiveUp])
def test_functions_beside_a_failing_one_are_saved_and_do_not_run_again(quorate_cluster, error):
    calls = SharedList()

    async def call(name, turns):
        for _ in range(turns):
            await asyncio.sleep(0)
        calls.append(name)
        if calls == ["bad"]:
            raise error("no")

    @task("flow")
    async def flow(context):
        await asyncio.gather(
            context.step("a", call, "bad", 0), context.step("b", call, "good", 500)
        )

    handle = started(quorate_cluster, flow)
    if error is GiveUp:
        handle.retry()

    assert (handle.ended(timeout=30)["status"], calls) == ("completed", ["bad", "good", "bad"])


def test_a_retry_does_not_resume_behind_a_compensation(quorate_cluster):
    calls, keys = SharedList(), set()

    @task("charge")
    async def charge():
        calls.append("charge")
        if calls.count("charge") == 1:
            raise GiveUp("declined")

    @task("flow")
    async def flow(context):
        await context.step("reserve", lambda: keys.add(context.step_key))
        try:
            await context.step("charge", charge)
        except StepFailed:
            await context.step("release", calls.append, "release")
            raise
        await context.step("ship", calls.append, "ship")

    handle = started(quorate_cluster, flow, charge)
    BlockingClient().retry_dead_letters()
    settle(quorate_cluster)
    assert (handle.status(), calls) == ("failed", ["charge", "release"])
    assert "quorate resume ID --from STEP" in handle.task()["error"]
    handle.retry(from_step="reserve", keep_keys=False)
    settle(quorate_cluster)

    assert (handle.status(), calls[2:], len(keys)) == ("completed", ["charge", "ship"], 2)


@pytest.mark.slow
def test_too_many_steps_end_the_task_and_free_its_slot(quorate_cluster):
    @task("flow")
    async def flow(context):
        await context.all(context.sleep("rest", 600) for _ in range(20_001))

    handle = started(quorate_cluster, flow, double, slots=1)

    assert handle.task()["error"].startswith("steps_full")
    assert double.submit(1).result(timeout=30) == 2


async def forgets(context):
    context.step("mail", int)


async def nests(context):
    await context.step("outer", lambda: context.sleep("inner", 1).result())


async def blocks(context):
    context.sleep("rest", 1).result()


async def reuses(context):
    deadline = context.sleep("deadline", 60)
    while True:
        await context.first(context.step("work", int), deadline)


async def returns_a_lock(context):
    def lock() -> int:
        return threading.Lock()

    return await context.step("lock", lock)


async def breaks_its_annotation(context):
    def count() -> int:
        return "many"

    return await context.step("count", count) + 1


async def has_an_invalid_child(context):
    await context.step("child", double.using(priority="urgent"), 1)


async def fails_in_a_group(context):
    async with asyncio.TaskGroup() as group:
        group.create_task(context.step("parse", int, "many").using(max_attempts=1))
        group.create_task(context.sleep("rest", 60))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "error"),
    [
        (forgets, "without waiting for step 'mail#1'"),
        (nests, "step 'outer#1' uses the step 'inner'"),
        (blocks, "await <step rest#1>"),
        (reuses, "'deadline#1' has lost a race"),
        (returns_a_lock, "uses the result of step 'lock#1'"),
        (breaks_its_annotation, "must be int, not 'many'"),
        (has_an_invalid_child, "priority"),
        (fails_in_a_group, "sub-exception): StepFailed: step 'parse#1' failed"),
    ],
)
def test_a_mistake_fails_the_task_without_a_retry(quorate_cluster, function, error):
    ended = started(quorate_cluster, task("flow")(function)).task()

    assert (ended["status"], ended["deliveries"]) == ("failed", 1)
    assert error in ended["error"]
