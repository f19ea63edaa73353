"""The task handlers of the task benchmark."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from quorate import Context, task


@task("benchmark.noop")
async def noop(_context: Context, _data: Any) -> None:
    """Do nothing, so that only the queue's own cost is measured."""


@task("benchmark.sleep")
async def sleep(_context: Context, seconds: float) -> None:
    """Sleep, without using the processor."""
    await asyncio.sleep(seconds)


@task("benchmark.stamp")
async def stamp(_context: Context, _data: Any) -> float:
    """Return the start time by CLOCK_MONOTONIC, which all processes of a host share."""
    return time.monotonic()


@task("benchmark.echo")
async def echo(_context: Context, value: Any) -> Any:
    """Return the task's data."""
    return value
