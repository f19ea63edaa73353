"""Handlers of all three kinds that emit values and log lines."""

import asyncio
import logging
import time
from pathlib import Path

from quorate import Context, task

log = logging.getLogger("shop")


def _tell(context, values, error):
    for value in values:
        context.emit(value)
    log.warning("told %d", len(values))
    if error:
        raise ValueError(error)


@task("tell.async", max_attempts=1)
async def tell_async(context: Context, values: list, error: str = "") -> None:
    _tell(context, values, error)


@task("tell.plain", max_attempts=1)
def tell_plain(context: Context, values: list, error: str = "") -> None:
    _tell(context, values, error)


@task("tell.process", max_attempts=1, process=True)
def tell_process(context: Context, values: list, error: str = "") -> None:
    _tell(context, values, error)


@task("count")
def count(context: Context, until: int, gate: str) -> None:
    """Emit numbers in small bursts. The last third waits until the file *gate* exists."""
    for number in range(until):
        while number == until * 2 // 3 and not Path(gate).exists():
            time.sleep(0.01)
        context.emit(number)
        if number % 10 == 0:
            time.sleep(0.001)
    log.info("counted")


@task("stall")
async def stall(context: Context) -> None:
    try:
        context.emit("begun")
        await asyncio.Event().wait()
    finally:
        context.emit("stopped")
