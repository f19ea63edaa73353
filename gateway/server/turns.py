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


async def each(convert: Callable[[T], R], records: Iterable[T]) -> list[R]:
    """Convert each record, and yield to the event loop after every `RECORDS_MAX` records."""
    converted = []
    for number, record in enumerate(records, start=1):
        converted.append(convert(record))
        if number % RECORDS_MAX == 0:
            await asyncio.sleep(0)
    return converted
