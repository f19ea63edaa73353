"""Prepares the state of a backup for a new cluster. It does not change any task.

The old cluster may have kept running after the backup was taken. The new cluster must therefore not
use any log position or lease token that the old one may have used since then.
"""

from __future__ import annotations

from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.maintenance.records import Maintenance, Restriction
from quorate.cluster.state_machine.records.tasks import EntryStamp

# The new log index and lease token are at least this much higher than those in the backup.
LEAP = 1_000_000_000
# The new log indexes and lease tokens are derived from the current time, so they do not repeat even
# if the same backup is restored several times. This works because no cluster writes entries or
# grants leases faster than the two rates below. A long poll multiplies the log index by 65,536 to
# get the epoch of its `Offer`, and that product must stay below 2**63.
ENTRIES_PER_MS = 10
LEASES_PER_MS = 1_000


def leap(machine: StateMachine, *, log_index: int, wall_ms: int) -> None:
    """Jump to log indexes and lease tokens that no cluster can have used before *wall_ms*."""
    state = machine.state
    now = state.now
    index = max(log_index + LEAP, wall_ms * ENTRIES_PER_MS)
    state.now = EntryStamp(index, now.term, now.cluster_ms, now.wall_ms)
    state.newest_token = max(state.newest_token + LEAP, wall_ms * LEASES_PER_MS)
    for worker in state.sessions.values():  # It gets no task until it shows that it is alive.
        worker.is_silent = True
        state.groups.set_free_slots(worker, worker.free_slots)
    for part in state.parts:
        if part.new_cluster is not None:
            part.new_cluster(state)


def hold(machine: StateMachine, reason: str, *, date_ms: int) -> None:
    """Turn the maintenance mode on.

    Call it before `leap`. If the mode was on already, it begins anew, so that all unfinished
    operations are held.
    """
    now = machine.state.now
    machine.state.of(Maintenance).mode = None
    machine.apply_entry(
        [BeginMaintenance(reason)],
        index=now.index + 1,
        term=now.term,
        cluster_time_ms=now.cluster_ms,
        wall_time_ms=now.wall_ms,
    )
    machine.state.of(Maintenance).mode = Restriction(since_ms=date_ms, reason=reason, by=None)
