"""Samples the queues, and moves the tables of the statistics on in time.

This needs no timer, and adds no entries to the log: before an entry is applied, the state is still
as it was at the end of the open period.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.base.values.rule_versions import QUIET_TYPES_FROM, STATISTICS_FROM
from quorate.cluster.state_machine.model import ARRIVALS_PER_MS, PENDING, PROCESSING
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics.records import (
    OTHER,
    SAMPLE_MS,
    Rows,
    Statistics,
    row_in,
)

QUEUES_MAX: Final = 2_000  # The tasks of further queues are counted together, without their age.


def advance(state: State) -> None:
    """Call this before the commands of the first entry at or after `Statistics.due_ms`."""
    if state.machine_version < STATISTICS_FROM:
        return
    statistics, now_ms = state.of(Statistics), state.now.wall_ms
    if statistics.due_ms:
        sample(state, statistics.queues.open)
    else:
        statistics.since_ms = now_ms
    for table in statistics.tables.values():
        table.advance(now_ms)
    if state.machine_version >= QUIET_TYPES_FROM:
        state.tables.durations.drop_quiet(now_ms)
    statistics.due_ms = statistics.queues.open_ms + SAMPLE_MS


def sample(state: State, rows: Rows) -> None:
    """Write into *rows* how many tasks wait and run now."""
    tables = state.tables
    other = row_in(rows, OTHER)
    other.waiting = tables.tally.by_status[PENDING]
    other.running = tables.tally.by_status[PROCESSING]
    for queue in islice(tables.queues, QUEUES_MAX):
        waiting, running = queue.by_status[PENDING], queue.by_status[PROCESSING]
        if not waiting and not running:
            continue
        row = row_in(rows, (queue.name, "", ""))
        row.waiting, row.running = waiting, running
        other.waiting -= waiting
        other.running -= running
        arrival = queue.oldest_arrival()
        if arrival is not None and not queue.is_paused:  # Its tasks are meant to wait.
            row.oldest_ms = max(0, state.now.cluster_ms - arrival // ARRIVALS_PER_MS)
