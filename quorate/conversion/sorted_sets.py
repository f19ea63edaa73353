"""Sets that iterate in the same order in every process, for values that a replay sees again.

Python orders a set of strings by hashes that differ in each process. Workflows in flight depend on
the order that this module gives, so it must never change.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any


class SortedSet(set[Any]):
    """A `set` that iterates in sorted order. So do the sets that its methods return."""

    __slots__ = ("_to_pop",)

    _to_pop: list[Any]

    def __iter__(self) -> Iterator[Any]:
        return _sorted(list(set.__iter__(self)))

    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self))}}}" if self else "set()"

    def pop(self) -> Any:
        """Remove and return the first item. Those that are added meanwhile come last."""
        while self:
            if not getattr(self, "_to_pop", None):  # Sorting for each item would be too slow.
                self._to_pop = list(self)[::-1]
            if (item := self._to_pop.pop()) in self:
                self.remove(item)
                return item
        raise KeyError("pop from an empty set")


class SortedFrozenSet(frozenset[Any]):
    """A `frozenset` that iterates in sorted order, like `SortedSet`."""

    __slots__ = ()

    def __iter__(self) -> Iterator[Any]:
        return _sorted(list(frozenset.__iter__(self)))

    def __repr__(self) -> str:
        return f"frozenset({{{', '.join(map(repr, self))}}})" if self else "frozenset()"


def with_sorted_sets(value: Any) -> Any:
    """Replace the sets in a newly decoded *value*, at any depth. This may change *value* itself."""
    kind = type(value)
    if kind in _SORTED:
        return _SORTED[kind](map(with_sorted_sets, value))
    if isinstance(value, tuple):
        return tuple.__new__(kind, map(with_sorted_sets, value))
    if isinstance(value, list | deque):
        items = list(map(with_sorted_sets, value))
        value.clear()
        value.extend(items)
    elif isinstance(value, dict):
        for key, item in list(value.items()):
            value[key] = with_sorted_sets(item)
    else:
        for name, item in _fields(value):
            if (replaced := with_sorted_sets(item)) is not item:
                object.__setattr__(value, name, replaced)
    return value


def _fields(value: Any) -> list[tuple[str, Any]]:
    kind = type(value)
    if dataclasses.is_dataclass(kind):
        names: Iterable[str] = [field.name for field in dataclasses.fields(kind)]
    else:
        names = getattr(kind, "model_fields", ())
    return [(name, getattr(value, name, None)) for name in names]


def _sorted(items: list[Any]) -> Iterator[Any]:
    key: Any = None if set(map(type, items)) in ({str}, {int}) else _key  # None is much quicker.
    if items:
        first = min(items, key=key)  # `next(iter(…))` needs no more.
        yield first
        yield from (item for item in sorted(items, key=key) if item is not first)


def _key(item: Any) -> tuple[str, Any]:
    """A key that compares with that of any other item. A space sets groups apart from classes."""
    if isinstance(item, Enum):
        return type(item).__name__, str(item.name)
    if isinstance(item, int | float | Decimal) and str(item).lower() != "nan":
        return " number", item
    if isinstance(item, timedelta):
        return " duration", item
    if isinstance(item, tuple):
        return " tuple", list(map(_key, item))
    if isinstance(item, frozenset):
        return " set", sorted(map(_key, item))
    if fields := _fields(item):
        return type(item).__name__, [_key(value) for _name, value in fields]
    return type(item).__name__, item.isoformat() if isinstance(item, date | time) else str(item)


def _keeping_order(method: Callable[..., Any]) -> Callable[..., Any]:
    def keeping_order(self: Any, *others: Any) -> Any:
        result = method(self, *others)
        return _SORTED[type(result)](result) if type(result) in _SORTED else result

    return keeping_order


_SORTED: dict[type, type] = {set: SortedSet, frozenset: SortedFrozenSet}
# The built-in methods return plain sets, so wrap each method that returns a new set.
_OPERATORS = [f"__{side}{name}__" for name in ("and", "or", "sub", "xor") for side in ("", "r")]
_METHODS = ["copy", "union", "intersection", "difference", "symmetric_difference"]
for _plain, _sorted_class in _SORTED.items():
    for _name in _METHODS + _OPERATORS:
        setattr(_sorted_class, _name, _keeping_order(getattr(_plain, _name)))
