"""Spreads the work of answering requests over several iterations of the event loop.

The same event loop sends the node's Raft heartbeats, so a long iteration would delay them. All
requests share the time of an iteration, because one message can bring a thousand of them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TypeVar
from weakref import WeakKeyDictionary

T = TypeVar("T")
R = TypeVar("R")

SECONDS_MAX = 0.01  # After this time in one iteration, further steps wait for a later one.

# For each event loop on which a step has begun in this iteration: when the iteration's time is up.
_deadlines: WeakKeyDictionary[asyncio.AbstractEventLoop, float] = WeakKeyDictionary()


async def next_step() -> None:
    """Return at once if this iteration has time left for a step of work, or else in a later one."""
    loop = asyncio.get_running_loop()
    while (deadline := _deadlines.get(loop)) is not None:
        if loop.time() <= deadline:
            return
        await asyncio.sleep(0)
    _deadlines[loop] = loop.time() + SECONDS_MAX
    loop.call_soon(_deadlines.pop, loop)


async def convert_all(convert: Callable[[T], R], records: Iterable[T]) -> list[R]:
    """Convert each record as a step of its own. What the caller does next is a step too."""
    converted = []
    for record in records:
        await next_step()
        converted.append(convert(record))
    await next_step()
    return converted
