"""The bodies in a node's memory: those that are in no pack yet, and a cache. It does no I/O."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine.bodies import Bodies


class RecentBodies(Bodies):
    """The bodies that a node's state machine can add and read without waiting."""

    def __init__(self, *, cache_bytes: int) -> None:
        super().__init__()
        self.waiting = self._contents  # The unwritten bodies, the oldest first.
        self.waiting_bytes = 0
        self.added_bytes = 0  # Of all bodies since the node started.
        self.on_added: Callable[[], None] = lambda: None
        self._cache: OrderedDict[Stored, bytes] = OrderedDict()
        self._cache_bytes_left = cache_bytes

    def add(self, stored: Stored, content: bytes) -> None:
        if stored not in self.waiting:
            self.waiting[stored] = content
            self.waiting_bytes += stored.size
            self.added_bytes += stored.size
            self.on_added()

    def get(self, stored: Stored) -> bytes | None:
        return self.waiting.get(stored) or self._cache.get(stored)

    def release(self, stored: Stored) -> None:
        """Stop holding a body that is durable in a pack, or dead."""
        if self.waiting.pop(stored, None) is not None:
            self.waiting_bytes -= stored.size

    def cache(self, stored: Stored, content: bytes) -> None:
        """Keep a body until newer ones displace it."""
        if self._cache.pop(stored, None) is None:
            self._cache_bytes_left -= stored.size
        self._cache[stored] = content
        while self._cache_bytes_left < 0:
            self._cache_bytes_left += self._cache.popitem(last=False)[0].size
