"""Reuses results that took long to compute, so that polling them costs a node little."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Any, TypeVar, cast

T = TypeVar("T")

REUSE_FACTOR = 500  # A result is reused for this many times as long as it took to compute.
SECONDS_MAX = 30.0
RESULTS_MAX = 16


class ResultCache:
    """The newest results, each with the time until which it may be reused."""

    def __init__(self) -> None:
        self._results: dict[Hashable, tuple[float, Any]] = {}
        self._computing = asyncio.Lock()  # One at a time, which limits the memory in use.

    async def get(
        self, key: Hashable, compute: Callable[[], Awaitable[T]], *, may_reuse: bool
    ) -> T:
        """The result of *compute*. *key* must include all that it depends on, except the time."""
        now = asyncio.get_running_loop().time
        async with self._computing:
            started = now()
            until, result = self._results.pop(key, (started, None))
            if not may_reuse or until <= started:
                result = await compute()
                until = now() + min(SECONDS_MAX, (now() - started) * REUSE_FACTOR)
            self._results[key] = until, result
            if len(self._results) > RESULTS_MAX:
                del self._results[next(iter(self._results))]
            return cast("T", result)
