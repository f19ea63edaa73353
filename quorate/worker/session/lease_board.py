"""The tokens of a worker's leases, in shared memory that its heartbeat process can read."""

from __future__ import annotations

import mmap
import os

from quorate.base.system.files import memory_file
from quorate.base.values.constants import RIDERS_MAX, SLOTS_MAX
from quorate.worker.session.heartbeat_process import TOKEN_FORMAT

# There can be more leases than slots, because the next task may arrive before the cluster has
# confirmed the outcome of the previous task.
TOKENS_MAX = 4 * SLOTS_MAX + 2 * RIDERS_MAX
_TOKEN_BYTES = 8


class LeaseBoard:
    """A set of tokens. `add` and `discard` are as fast as in a Python set."""

    def __init__(self) -> None:
        self.descriptor = memory_file("quorate-leases")  # The heartbeat process inherits it.
        os.truncate(self.descriptor, TOKENS_MAX * _TOKEN_BYTES)
        self.memory = mmap.mmap(self.descriptor, 0)
        self._tokens = memoryview(self.memory).cast(TOKEN_FORMAT)
        self._places: dict[int, int] = {}  # The index of each token in the shared memory.
        self._free = list(range(TOKENS_MAX))

    def add(self, token: int) -> None:
        """Add a token. If the set already holds `TOKENS_MAX` tokens, do nothing."""
        if self._free and token not in self._places:
            place = self._places[token] = self._free.pop()
            self._tokens[place] = token

    def discard(self, token: int) -> None:
        """Remove a token if it is there."""
        place = self._places.pop(token, None)
        if place is not None:
            self._tokens[place] = 0
            self._free.append(place)

    def close(self) -> None:
        """Close the file. The mapping stays open, so tokens can still be added and removed."""
        os.close(self.descriptor)
