"""Applies one log entry to a state machine, in the same way on a node and in a rescue command."""

from __future__ import annotations

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.codec import LogEntry
from quorate.cluster.replication.upgrade import check_version
from quorate.cluster.state_machine.machine import Applied, StateMachine


def apply_entry(
    machine: StateMachine, raw: bytes, index: int, term: int, newest: int = NEWEST_VERSION
) -> tuple[LogEntry, Applied]:
    """Apply the packed entry *raw*. After any exception, the state may be half applied.

    Raises:
        UnsupportedVersion: the entry needs a newer version of the rules than *newest*.
    """
    entry = codec.unpack_entry(raw)
    applied = machine.apply_entry(
        [command for group in entry.groups for command in group.commands],
        index=index,
        term=term,
        cluster_time_ms=entry.cluster_time_ms,
        wall_time_ms=entry.wall_time_ms,
    )
    check_version(machine, newest=newest)
    machine.seal(raw, codec.pack_outcome(machine, applied))
    return entry, applied
