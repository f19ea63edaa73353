"""Planted bugs in the repair of damaged files."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.errors import StorageDamaged
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.log import Log
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cluster.snapshots.scrubber import Scrubber

_PROFILE = "late-damage"


@planted(
    "damaged-log-stops",
    removes="a leader that cannot read its log sends a snapshot",
    profile=_PROFILE,
)
def _damaged_log_stops(stack: ExitStack) -> None:
    def log_damaged(self: Driver) -> None:
        self.fail(StorageDamaged("the log is damaged"))

    replace(stack, Driver, "log_damaged", lambda _original: log_damaged)


@planted("damaged-snapshot-kept", removes="a damaged snapshot is replaced", profile=_PROFILE)
def _damaged_snapshot_kept(stack: ExitStack) -> None:
    def newest_index(original: Any, self: Snapshots) -> int:
        self._damaged = None
        return int(original(self))

    wrap(stack, Snapshots, "newest_index", newest_index)


@planted("files-never-read", removes="a running node checks its files", profile=_PROFILE)
def _files_never_read(stack: ExitStack) -> None:
    replace(stack, Scrubber, "poll", constant(None))


@planted("damaged-segment-kept", removes="a repair removes all older segments", profile=_PROFILE)
def _damaged_segment_kept(stack: ExitStack) -> None:
    replace(stack, Log, "supersede", constant(None))
