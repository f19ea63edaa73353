"""Spreads the conversion of a long list of records over several iterations of the event loop.

The same event loop sends the node's Raft heartbeats, so a long iteration would delay them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")

RECORDS_MAX = 100  # How many records `each` converts in one iteration, which takes some 5 ms.
SECONDS_MAX = 0.01  # If the records are large, the iteration ends after this time.


async def each(convert: Callable[[T], R], records: Iterable[T]) -> list[R]:
    """Convert each record, and yield to the event loop between groups of them."""
    clock = asyncio.get_running_loop().time
    converted, until = [], clock() + SECONDS_MAX
    for number, record in enumerate(records, start=1):
        converted.append(convert(record))
        if number % RECORDS_MAX == 0 or clock() > until:
            await asyncio.sleep(0)
            until = clock() + SECONDS_MAX
    return converted
