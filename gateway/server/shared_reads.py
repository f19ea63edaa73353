"""Lets equal requests that wait at the same time share one long read. It keeps no answer."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast
from weakref import WeakValueDictionary

T = TypeVar("T")


@dataclass
class _Line:
    """The requests with one key."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    newest: int = 0  # The highest log index that one of them needs.
    index: int = -1  # The node had applied this one when it began to compute the answer.
    answer: Any = None


class SharedReads:
    """The lines of the requests in progress."""

    def __init__(self) -> None:
        self._lines: WeakValueDictionary[Hashable, _Line] = WeakValueDictionary()

    async def get(self, key: Hashable, index: int, compute: Callable[[], Awaitable[T]]) -> T:
        """A result of *compute* that includes the log up to *index*, which the node has applied."""
        line = self._lines.setdefault(key, _Line())
        line.newest = max(line.newest, index)
        async with line.lock:
            if line.index < index:
                line.index, line.answer = line.newest, await compute()
            return cast("T", line.answer)
