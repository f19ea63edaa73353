"""Counts a worker's free slots, by the same rule as the cluster's `tasks/leases.py`."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.base.values.constants import ASYNC_SLOTS


class Slots:
    """Each run needs a slot, except for `ASYNC_SLOTS` runs of the *async_types*."""

    __slots__ = ("_async_runs", "_async_types", "_count", "free")

    def __init__(self, count: int, async_types: Iterable[str] = ()) -> None:
        self.free = self._count = count
        self._async_types = frozenset(async_types)
        self._async_runs = 0

    def count_for(self, type_: str) -> int:
        """How many tasks of this type can run at once."""
        return self._count + ASYNC_SLOTS if type_ in self._async_types else self._count

    def fits(self, type_: str) -> bool:
        """Whether a task of this type can start now."""
        return self.free > 0 or (self._async_runs < ASYNC_SLOTS and type_ in self._async_types)

    def take(self, type_: str) -> None:
        """Count the start of a run or a batch."""
        if type_ in self._async_types:
            self._async_runs += 1
            if self._async_runs <= ASYNC_SLOTS:
                return
        self.free -= 1

    def give(self, type_: str) -> None:
        """Count its end."""
        if type_ in self._async_types:
            self._async_runs -= 1
            if self._async_runs < ASYNC_SLOTS:
                return
        self.free += 1
