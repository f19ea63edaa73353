"""Counts the clients that read this node's events, and ends their streams when the node stops."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from quorate.cluster.replication.event_stream import Watch


class Readers:
    """The readers of one node."""

    def __init__(self) -> None:
        self._watches: set[Watch] = set()
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._watches)

    @contextlib.contextmanager
    def reading(self, watch: Watch) -> Iterator[Watch]:
        """Count *watch* as a reader until the context ends, then close it."""
        self._watches.add(watch)
        if self._is_closed:
            watch.close()
        try:
            yield watch
        finally:
            self._watches.discard(watch)
            watch.close()

    def close(self) -> None:
        """End every stream, because the node stops. Readers resume on another node."""
        self._is_closed = True
        for watch in list(self._watches):
            watch.close()
