"""A node's default share of the memory of its host or container."""

from __future__ import annotations

import os

from quorate.cluster.system.limits import memory_bytes

DEFAULT_BYTES_CAP = 4 << 30  # Enough for about seven million tasks.
NODES_VARIABLE = "QUORATE_NODES_ON_HOST"  # `quorate up` sets it for its nodes.


def nodes_on_host() -> int:
    """Return how many nodes share this host's memory."""
    written = os.environ.get(NODES_VARIABLE, "")
    return max(1, int(written)) if written.isdecimal() else 1


def memory_bytes_default(*, nodes: int = 1) -> int:
    """Return a third of the host's or container's memory, divided by *nodes*; at most 4 GiB.

    The rest is for snapshots and the log. Through copy-on-write, the forked process that writes a
    snapshot ends up with its own copy of most records. The log since the last snapshot is kept in
    memory too, and may grow to half the size of the snapshot.
    """
    return min(memory_bytes() // (3 * nodes), DEFAULT_BYTES_CAP)
