"""Spreads the work for a long page over several iterations of the event loop.

A node sends its heartbeats to the other nodes from the same event loop, so they must not wait long.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")

RECORDS_MAX = 100  # How many records `each` converts in one iteration, which takes some 5 ms.


async def each(convert: Callable[[T], R], records: Iterable[T]) -> list[R]:
    """Convert the records of a page, which may have a thousand."""
    converted = []
    for number, record in enumerate(records, start=1):
        converted.append(convert(record))
        if number % RECORDS_MAX == 0:
            await asyncio.sleep(0)
    return converted
