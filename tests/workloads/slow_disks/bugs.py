"""Planted bugs in the handling of slow disks."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.raft import disk_speed
from quorate.cluster.raft.disk_speed import DiskSpeed


@planted(
    "slow-leader-stays",
    removes="a leader whose disk is much slower than a majority's transfers leadership",
    profile="slow-leader",
)
def _slow_leader_stays(stack: ExitStack) -> None:
    replace(stack, DiskSpeed, "_compare", constant(None))


@planted(
    "slow-leaders-take-turns",
    removes="a leader with a slow disk keeps leading if the other disks are slow too",
    profile="slow-leader",
)
def _slow_leaders_take_turns(stack: ExitStack) -> None:
    replace(stack, disk_speed, "SLOWER_FACTOR", lambda _original: 0)
