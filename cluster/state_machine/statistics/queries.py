"""Reads a table of the statistics, or the counts of refused starts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, all_queues, of_optional_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics.records import (
    OTHER,
    Key,
    Period,
    Rows,
    Statistics,
    pack,
    unpack,
)
from quorate.cluster.state_machine.statistics.refused_starts import RefusedRow, RefusedStarts
from quorate.cluster.state_machine.statistics.sampling import sample


class TableView(NamedTuple):
    """A tier of a table. Its periods stay packed, so that the reader can take them one by one."""

    query: GetStatistics
    since_ms: int  # When the cluster began to count.
    step_ms: int
    periods: tuple[Period, ...]  # Oldest first. None is longer than a step; the last is open.
    sample: bytes  # In the table of queues: rows with the tasks that wait and run now.

    def rows(self, packed: bytes) -> Iterator[tuple[Key, list[Any]]]:
        """The rows that the query asks for and may see."""
        queue, name, sees = self.query.queue, self.query.name, self.query.sees
        for key, plain in unpack(packed):
            row_queue, row_name, _ = key
            is_wanted = queue in (None, row_queue) and name in (None, row_name)
            # The row `OTHER` may include hidden queues.
            if is_wanted and (sees is None or (key != OTHER and sees(row_queue))):
                yield key, plain


@dataclass(frozen=True, slots=True)
class GetStatistics(Query[TableView]):
    """One of `Statistics.tables`, for the range `RANGES_MS[tier]`."""

    table: str
    tier: int
    queue: str | None = None
    name: str | None = None  # Of a type or a tenant.
    sees: Sees | None = None


@answers(GetStatistics, scope=of_optional_queue, hides=Hides.RECORDS)
def get_statistics(state: State, query: GetStatistics) -> TableView:
    statistics = state.of(Statistics)
    table = statistics.tables[query.table]
    now: Rows = {}
    if table is statistics.queues:
        sample(state, now)
    periods = (*table.periods(query.tier), Period(table.open_ms, 0, pack(table.open)))
    return TableView(query, statistics.since_ms, table.steps_ms[query.tier], periods, pack(now))


@dataclass(frozen=True, slots=True)
class ListRefusedStarts(Query[tuple[RefusedRow, ...]]):
    """How many starts workers have refused, by type and code version."""


@answers(ListRefusedStarts, scope=all_queues, hides=Hides.NOTHING)
def list_refused_starts(state: State, _query: ListRefusedStarts) -> tuple[RefusedRow, ...]:
    return tuple(state.of(RefusedStarts).rows.values())
