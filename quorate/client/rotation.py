"""Failover order: decides which node is tried next. Callers decide how long to pause."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Generic, TypeVar

N = TypeVar("N")


class Rotation(Generic[N]):
    """Nodes in a fixed order, starting with the one that last worked."""

    def __init__(self, nodes: Iterable[N]) -> None:
        self._nodes = tuple(nodes)
        self._first = 0

    @property
    def first(self) -> N:
        """The node to ask first."""
        return self._nodes[self._first]

    def __len__(self) -> int:
        return len(self._nodes)

    def __iter__(self) -> Iterator[N]:
        """Yield each node once, beginning with `first`.

        If `first` changes during the iteration, the order stays the same.
        """
        first = self._first
        yield from self._nodes[first:]
        yield from self._nodes[:first]

    def prefer(self, node: N) -> None:
        """Ask *node* first from now on."""
        self._first = self._nodes.index(node)

    def avoid(self, node: N) -> None:
        """If *node* is still the first to be asked, make the next node the first."""
        if self._nodes[self._first] == node:
            self._first = (self._first + 1) % len(self._nodes)
