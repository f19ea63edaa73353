"""In generated workflows, each replay sees what the runs before it saw."""

from __future__ import annotations

import asyncio
import contextlib
import random

import pytest

from quorate import GiveUp, RequestRefused, Step, StepFailed, TaskEnded, task
from tests.seeds import SEED
from tests.worker.steps.flows import double

WORKFLOWS = 12


async def work(context, turns, fault):
    for _ in range(turns):
        await asyncio.sleep(0)
    if fault < 0.1:
        raise GiveUp("no")
    if fault < 0.2 and context.attempt == 1:
        raise OSError("offline")
    return context.lease_token  # It differs if a saved function runs again.


def generated(context, draw, name, depth=0):
    match draw.randrange(7 if depth < 2 else 5):
        case 0:
            return context.step(name, work, context, draw.randrange(50), draw.random())
        case 1:
            return context.step(name, lambda: context.lease_token)
        case 2:
            return context.step(name, double.using(delay=draw.randrange(3)), draw.randrange(9))
        case 3:
            return context.sleep(name, draw.randrange(3))
        case 4:
            return context.signal(name, timeout=draw.randrange(4))
        case kind:
            members = [generated(context, draw, name, depth + 1) for _ in range(draw.randint(1, 3))]
            return context.all(members) if kind == 5 else context.first(*members)


async def outcome(value):
    if isinstance(value, list):
        return [await outcome(each) for each in value]
    try:
        return await outcome(await value) if isinstance(value, Step) else value
    except (StepFailed, TimeoutError) as error:
        return str(error)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, marks=pytest.mark.slow),
        *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 4)),
        *(pytest.param(SEED + n, marks=pytest.mark.search) for n in range(4, 30)),
    ],
)
def test_replays_agree_and_every_workflow_ends(quorate_cluster, seed):
    seen = {}

    async def branch(context, number, name):
        draw = random.Random(f"{seed} {number} {name}")
        for place in range(5):
            try:
                value = await outcome(generated(context, draw, name))
            except asyncio.CancelledError:
                if context.cancelled.reason:
                    raise
                value = "cancelled"
            seen.setdefault((number, name, place), set()).add(repr(value))

    @task("flow")
    async def flow(context, number: int):
        if number % 4:
            await branch(context, number, "a")
        else:
            await asyncio.gather(branch(context, number, "a"), branch(context, number, "b"))

    quorate_cluster.serve(flow, double, slots=WORKFLOWS, replay=seed % 3 == 1)
    draw, handles = random.Random(seed), [flow.submit(number) for number in range(WORKFLOWS)]
    for number in range(60):
        with contextlib.suppress(TaskEnded):
            draw.choice(handles).signal(draw.choice("aab"), number)
        if number % 10 == 9:
            quorate_cluster.advance(0.5)
        elif number % 10 == 4:
            with contextlib.suppress(RequestRefused):
                draw.choice(handles).cancel()
    quorate_cluster.advance(100)

    tasks = [each.task() for each in handles]
    assert not [each for each in tasks if each["status"] not in ("completed", "cancelled")]
    assert not {place: values for place, values in seen.items() if len(values) > 1}
