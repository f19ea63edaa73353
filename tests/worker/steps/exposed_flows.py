"""Workflows for `quorate worker`, whose processes the tests kill and freeze."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

from quorate import Context, task
from tests.worker.steps.trail import note


async def pass_gate(trail: str) -> int:
    """Wait until the test has opened the gate."""
    note(trail, "waits")
    while not await asyncio.to_thread(Path(f"{trail}.open").exists):  # noqa: ASYNC110
        await asyncio.sleep(0.2)
    return os.getpid()


@task("gated")
async def gated(context: Context, trail: str) -> int:
    await context.step("before", note, trail, "before")
    process = await context.step("gate", pass_gate, trail)
    await context.step("after", note, trail, "after")
    return process


@task("saga")
async def saga(context: Context, trail: str) -> None:
    try:
        await context.sleep("rest", 3_600)
    finally:
        await gated(context, trail)


@task("crashing")
async def crashing(context: Context) -> None:
    await context.step("before", int)
    await context.step("crash", signal.raise_signal, signal.SIGKILL)


@task("long")
async def long(context: Context, trail: str) -> None:
    for number in range(100):
        await context.step("count", note, trail, str(number))


@task("length")
async def length(text: str) -> int:
    return len(text)


@task("large", max_attempts=1)
async def large(context: Context, trail: str) -> None:
    parts = await context.all(context.step("part", length, "x" * 900_000) for _ in range(9))
    note(trail, str(sum(parts)))
    await context.signal("end")  # Once it has ended, the full cluster may evict it.
