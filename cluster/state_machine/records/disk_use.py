"""The members' disk quotas, and the bytes of the bodies that tasks keep on disk.

These counts only decide what is refused and evicted. No file is deleted because of them.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.records.sizes import UNBOUNDED_BYTES

DISK_QUOTA_FROM: Final = 4  # The first state machine version with a disk quota.
# The part of a quota that is kept free for the log, and for bodies that were removed since the last
# snapshot. It is half of the quota at most.
RESERVED_BYTES: Final = 512 << 20


class DiskUse:
    """Only `quotas` is stored in snapshots. The rest is derived."""

    __slots__ = ("bytes_ended", "bytes_used", "quotas", "room")

    def __init__(self) -> None:
        self.quotas: dict[str, int] = {}  # Each member's `disk_bytes_max`.
        self.room = UNBOUNDED_BYTES  # The part of the smallest quota that tasks may take.
        self.bytes_used = 0  # Of all stored bodies.
        self.bytes_ended = 0  # The part of `bytes_used` that ended tasks take.

    def set_quota(self, node: str, bytes_max: int | None) -> None:
        """Record a member's quota, or remove it."""
        if bytes_max is None:
            del self.quotas[node]
        else:
            self.quotas[node] = bytes_max
        self.room = room_of(min(self.quotas.values())) if self.quotas else UNBOUNDED_BYTES


def room_of(bytes_max: int) -> int:
    """How much of a quota tasks may take. A third of a node's body files may be unused space."""
    return (bytes_max - min(RESERVED_BYTES, bytes_max // 2)) * 2 // 3
