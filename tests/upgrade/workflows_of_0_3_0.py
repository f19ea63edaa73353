"""Workflows written for 0.3.0, which workers of that release and of this checkout run.

Do not change their steps: `tests/fixtures` has instances that the release began. Their effects go
to the file that `EFFECTS_VARIABLE` names. Each pause lasts until the signal `go`.
"""

import asyncio
import os
import sys
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from uuid import uuid4

from quorate import Context, GiveUp, StepFailed, task

EFFECTS_VARIABLE = "WORKFLOW_EFFECTS"
HASH_SEED = "1"  # 0.3.0 replays a loop over a set of strings correctly only with the same seed.
LONG_SECONDS = 3_600
LETTERS = "abcdefghij"
NUMBERS = (64, 8, 1_000, 3, 17, 40, 129, 5, 250, 33)


def effects_of(name, *, worker=None):
    """The effects of the workflow with this name, in order. By default, those of all workers."""
    rows = map(str.split, Path(os.environ[EFFECTS_VARIABLE]).read_text().splitlines())
    return [effect for owner, effect, by in rows if owner == name and worker in (None, by)]


def cause(name, effect, *_unused):
    worker = sys.argv[sys.argv.index("--name") + 1]
    with Path(os.environ[EFFECTS_VARIABLE]).open("a") as file:
        file.write(f"{name} {effect} {worker}\n")
    return effect


async def charge_each(context, name, items):
    charged = []
    for item in items:
        charged.append(await context.step("charge", cause, name, str(item)))
        await context.signal("go")
    return charged


def letters() -> set[str]:
    return set(LETTERS)


def numbers() -> set[int]:
    return set(NUMBERS)


@task("set_of_strings")
async def set_of_strings(context: Context, name: str):
    return await charge_each(context, name, await context.step("list", letters))


@task("set_of_numbers")
def set_of_numbers(context: Context, name: str):
    charged = []
    for number in context.step("list", numbers).result():
        charged.append(context.step("charge", cause, name, str(number)).result())
        context.signal("go").result()
    return charged


@task("set_in_data")
async def set_in_data(context: Context, name: str, items: set[str]):
    return await charge_each(context, name, items)


@task("branches")
async def branches(context: Context, name: str):
    """Its branches end in the reverse of the order in which the code starts them."""
    fetched = []
    turns = [asyncio.Event() for _ in range(len(LETTERS) + 1)]
    turns[-1].set()

    async def fetch(number, letter):
        await context.step(f"fetch {letter}", turns[number + 1].wait)
        fetched.append(letter)
        turns[number].set()

    await asyncio.gather(*(fetch(*each) for each in enumerate(LETTERS)))
    await context.signal("go")
    return await charge_each(context, name, fetched)


class Pool:
    """Like a pool of connections, it cannot be stored, and differs in each run."""

    def __init__(self):
        self.lock = threading.Lock()


@task("changing_arguments")
async def changing_arguments(context: Context, name: str):
    charged = []
    for letter in LETTERS:
        times = (time.time(), time.time_ns(), datetime.now(UTC))
        others = (uuid4(), str(uuid4()), Pool(), context, charged)
        charged.append(await context.step("charge", cause, name, letter, *times, *others))
        await context.signal("go")
    return charged


@task("open_branches")
async def open_branches(context: Context, name: str):
    async def slow():
        await context.signal("go")
        return await context.step("slow", cause, name, "slow")

    async def quick():
        return await context.step("quick", cause, name, "quick")

    return await asyncio.gather(slow(), quick())


@task("sleeping")
async def sleeping(context: Context, name: str):
    await context.step("reserve", cause, name, "reserve")
    await context.sleep("cool-off", LONG_SECONDS)
    return await context.step("ship", cause, name, "ship")


@task("approval")
async def approval(context: Context, name: str):
    await context.step("ask", cause, name, "ask")
    await context.signal("go", timeout=10 * LONG_SECONDS)
    return await context.step("publish", cause, name, "publish")


@task("child")
async def child(context: Context, name: str, number: int) -> int:
    if number > 0 and context.deliveries == 1:
        await asyncio.Event().wait()  # Until its worker is killed.
    cause(name, "child")
    return 10 * number


@task("parent")
async def parent(context: Context, name: str):
    results = await context.all(context.step("child", child, name, each) for each in range(3))
    await context.step("sum", cause, name, "sum")
    return results


def charge_at_second_try(name, error):
    if "decline" not in effects_of(name):
        raise error(cause(name, "decline"))
    cause(name, "charge")


async def order(context, name, error):
    await context.step("reserve", cause, name, "reserve")
    await context.step("charge", charge_at_second_try, name, error)
    return await context.step("ship", cause, name, "ship")


@task("backing_off", backoff={"initial": LONG_SECONDS, "max": LONG_SECONDS})
async def backing_off(context: Context, name: str):
    return await order(context, name, ConnectionError)


@task("dead")
async def dead(context: Context, name: str):
    return await order(context, name, GiveUp)


@task("compensated")
async def compensated(context: Context, name: str):
    try:
        return await order(context, name, GiveUp)
    except StepFailed:
        await context.step("release", cause, name, "release")
        raise


@task("cancellable")
async def cancellable(context: Context, name: str):
    try:
        await context.step("charge", cause, name, "charge")
        await context.signal("never")
    except asyncio.CancelledError:
        await context.step("refund", cause, name, "refund")
        await context.signal("go")
        await context.step("release", cause, name, "release")
        raise
