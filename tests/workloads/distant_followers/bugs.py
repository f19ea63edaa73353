"""Planted bugs in the way that followers catch up."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.raft.engine import Engine
from quorate.cluster.snapshots import sender


@planted(
    "log-cut-under-follower",
    removes="a leader keeps the log for a follower that catches up from a snapshot",
    profile="distant-follower",
)
def _log_cut_under_follower(stack: ExitStack) -> None:
    replace(stack, Engine, "snapshot_begun", constant(None))


@planted(
    "four-frames-in-flight",
    removes="a snapshot transfer is limited by bytes in flight, not by frames",
    profile="distant-follower",
)
def _four_frames_in_flight(stack: ExitStack) -> None:
    replace(stack, sender, "FLIGHT_BYTES", lambda _original: 0)
