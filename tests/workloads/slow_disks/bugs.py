"""Planted bugs in the handling of slow disks."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.raft import disk_speed
from quorate.cluster.raft.disk_speed import DiskSpeed
from quorate.cluster.raft.driver import Driver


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


@planted(
    "transfer-waits-for-disk",
    removes="a leader that transfers leadership does not wait for its own disk",
    profile="slow-leader",
)
def _transfer_waits_for_disk(stack: ExitStack) -> None:
    def send(original: Any, self: Driver, peer: str, message: Any, *, is_urgent: bool) -> None:
        original(self, peer, message, is_urgent=is_urgent and message["type"] != "campaign")

    wrap(stack, Driver, "send", send)
