"""The disk quota of tasks: how much is left, and what is evicted when it is used up.

`quota.py` divides `DiskUse.room` into the same eighths as the memory, and applies both limits.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.state import State

EVICTED: Final = "evicted_from_disk"  # The reason in the event of an evicted task.
# What is in memory is on the disk too: in the last snapshot, and in the one being written.
_SNAPSHOTS: Final = 2


def used(state: State) -> int:
    """How much of `DiskUse.room` is in use."""
    return state.disk.bytes_used + _SNAPSHOTS * state.bytes_used


def unended(state: State) -> int:
    """The part of `used` that no eviction can free."""
    return used(state) - state.disk.bytes_ended - _SNAPSHOTS * state.bytes_ended
