"""Batch handlers that processes import."""

import asyncio
import os
import signal

from quorate import Context, GiveUp, batch_task

QUICK = {"initial": 0.05, "max": 0.2}


def halves(numbers):
    if 13 in numbers:
        raise ConnectionError("unlucky")
    return [GiveUp(f"{each} is odd") if each % 2 else [each // 2, len(numbers)] for each in numbers]


@batch_task(size=4, wait=600, max_attempts=2)
async def on_loop(numbers: list[int]) -> list[list[int] | GiveUp]:
    return halves(numbers)


@batch_task(size=4, wait=600, max_attempts=2)
def on_thread(numbers):
    return halves(numbers)


@batch_task(size=4, wait=600, max_attempts=2, process=True)
def in_process(context: Context, numbers: list[int]) -> list[list[int] | Exception]:
    assert len(context.items) == len(numbers)
    if 666 in numbers:
        os._exit(1)
    return halves(numbers)


@batch_task(size=50, max_attempts=2, backoff=QUICK)
async def stamp(context: Context, numbers: list[int]) -> list[list[int]]:
    if -9 in numbers:
        os.kill(os.getpid(), signal.SIGKILL)
    await asyncio.sleep(0.002 * len(numbers))
    if -1 in numbers:
        raise ValueError("poison")
    pairs = zip(numbers, context.items, strict=True)
    return [[number, item.lease_token, len(numbers)] for number, item in pairs]
