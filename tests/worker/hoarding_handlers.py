"""Handlers of each kind that hold 50 MB in a local variable, and then end as their data says."""

import asyncio
import mmap
import os
from pathlib import Path

from quorate import Context, batch_task, task

HELD_BYTES = 50_000_000


def hoard():
    """Map a file, which counts as resident memory and takes far less CPU than new pages."""
    with Path(os.environ["HOARDED_FILE"]).open("rb") as file:
        flags = mmap.MAP_SHARED | mmap.MAP_POPULATE
        held = mmap.mmap(file.fileno(), HELD_BYTES, flags, mmap.PROT_READ)
    with Path(os.environ["HOARDED_NOTES"]).open("a") as notes:
        notes.write(f"{os.getpid()}\n")
    return held


def end(how):
    _held = hoard()
    if how in ("timeout", "cancel"):
        Context.current().cancelled.wait()
        raise asyncio.CancelledError
    if how == "suspend":
        Context.current().sleep("nap", 0.01).result()
    if how != "return":
        fail(how)


async def end_async(how):
    _held = hoard()
    if how in ("timeout", "cancel"):
        await asyncio.Event().wait()
    if how == "suspend":
        await Context.current().sleep("nap", 0.01)
    if how != "return":
        fail(how)


def fail(how):
    if how != "cycle":
        raise ValueError(how)
    try:
        fail("first")
    except ValueError as error:
        kept = error
    raise ExceptionGroup("all tries", [kept]) from kept


@task("plain")
def plain(how):
    end(how)


@task("async")
async def awaiting(how):
    await end_async(how)


@task("process", process=True)
def in_process(how):
    end(how)


@task("step")
def step(context, how):
    context.step("end", end, how).result()


@task("async-step")
async def async_step(context, how):
    await context.step("end", end_async, how)


@batch_task("batch", size=1, wait=0)
def batch(items):
    results = [None]
    try:
        end(items[0])
    except ExceptionGroup as error:
        results[0] = error
    return results


@batch_task("async-batch", size=1, wait=0)
async def async_batch(items):
    await end_async(items[0])
