"""Lets equal requests that wait at the same time share one long read. It caches nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast
from weakref import WeakValueDictionary

T = TypeVar("T")


@dataclass
class _Entry:
    """The requests with one key."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    newest: int = 0  # The highest log index that one of the requests needs.
    index: int = -1  # `result` includes the log up to this index.
    result: Any = None


class SharedReads:
    """The requests in progress, by key. An entry disappears with its last request."""

    def __init__(self) -> None:
        self._entries: WeakValueDictionary[Hashable, _Entry] = WeakValueDictionary()

    async def get(self, key: Hashable, index: int, compute: Callable[[], Awaitable[T]]) -> T:
        """A result of *compute* that includes the log up to *index*, which the node has applied."""
        entry = self._entries.setdefault(key, _Entry())
        entry.newest = max(entry.newest, index)
        async with entry.lock:
            if entry.index < index:
                newest = entry.newest  # Requests that arrive during `compute` may raise it.
                entry.result = await compute()
                entry.index = newest
            return cast("T", entry.result)
