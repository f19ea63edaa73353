"""Notices that a batch handler has reordered its list, whose positions identify the tasks.

The list itself stays a plain one, because some libraries refuse a subclass.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import is_
from typing import Any, Self

from quorate.worker.batch_item import BatchItem
from quorate.worker.context import found_mistake


def moved_positions(before: Sequence[Any], after: Sequence[Any]) -> set[int]:
    """The positions at which the lists differ, if they hold the same objects in another order."""
    if all(map(is_, before, after)) or sorted(map(id, before)) != sorted(map(id, after)):
        return set()
    return {position for position, item in enumerate(before) if item is not after[position]}


class PairedItems(tuple[BatchItem, ...]):  # noqa: SLOT001 - A tuple's subclass can have no slots.
    """`Context.items`. It cannot be read while the handler's list is in another order."""

    _given: tuple[Any, ...]
    _values: list[Any]

    def __new__(cls, items: Sequence[BatchItem], values: list[Any]) -> Self:
        self = super().__new__(cls, items)
        self._given, self._values = tuple(values), values
        return self

    def __iter__(self) -> Iterator[BatchItem]:
        self._check_order()
        return super().__iter__()

    def __getitem__(self, index: Any) -> Any:
        self._check_order()
        return super().__getitem__(index)

    def __reduce__(self) -> tuple[Any, ...]:
        return tuple, (tuple(self),)

    def _check_order(self) -> None:
        if moved_positions(self._given, self._values):
            raise found_mistake(
                "the handler has reordered its list, so context.items no longer matches it. Pair"
                " them first, and sort the pairs: sorted(zip(context.items, values), key=…)"
            )
