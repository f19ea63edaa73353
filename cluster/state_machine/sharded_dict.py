"""A map from ids to values, split into many small dicts so that no insertion is slow.

When a Python dict runs out of space, all its entries are copied. That takes 47 ms for 700,000 keys.

The last characters of a key determine which dict holds it. `hash()` is not used for this, because
its results differ between processes.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Generic, TypeVar

V = TypeVar("V")

_ENDING: Final = slice(-2, None)  # The last two digits of a UUID select one of 256 dicts.


class Table(Generic[V]):
    """Values by id, in no defined order."""

    __slots__ = ("_parts",)

    def __init__(self) -> None:
        self._parts: dict[str, dict[str, V]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._parts.values()))

    def __getitem__(self, key: str) -> V:
        return self._parts[key[_ENDING]][key]

    def __setitem__(self, key: str, value: V) -> None:
        ending = key[_ENDING]
        part = self._parts.get(ending)
        if part is None:
            part = self._parts[ending] = {}
        part[key] = value

    def __delitem__(self, key: str) -> None:
        ending = key[_ENDING]
        part = self._parts[ending]
        del part[key]
        if not part:
            del self._parts[ending]

    def items(self) -> Iterator[tuple[str, V]]:
        """All items. Their order differs between nodes, so use this only to check invariants."""
        for part in self._parts.values():
            yield from part.items()

    def values(self) -> Iterator[V]:
        """All values, in the order of `items`."""
        for part in self._parts.values():
            yield from part.values()

    def drain(self) -> Iterator[None]:
        """Remove everything, a few thousand values per step."""
        while self._parts:
            self._parts.popitem()
            yield

    def get(self, key: str) -> V | None:
        """The value of *key*, if there is one."""
        part = self._parts.get(key[_ENDING])
        return None if part is None else part.get(key)
