"""The statistics, the refused starts, the lapses and the known signals, as parts of the state."""

from __future__ import annotations

from typing import Any

from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics.known_signals import KnownSignals
from quorate.cluster.state_machine.statistics.lapses import Group, Lapses
from quorate.cluster.state_machine.statistics.records import Period, Statistics, merged, pack
from quorate.cluster.state_machine.statistics.refused_starts import RefusedRow, RefusedStarts


def _dump_open(state: State) -> Contents:
    statistics = state.of(Statistics)
    if statistics.due_ms:
        for name, table in statistics.tables.items():
            yield statistics.since_ms, statistics.due_ms, name, table.open_ms, pack(table.open)


def _load_open(loading: Loading, since_ms: int, due_ms: int, name: str, *period: Any) -> None:
    statistics = loading.state.of(Statistics)
    statistics.since_ms, statistics.due_ms = since_ms, due_ms
    table = statistics.tables[name]
    table.open_ms, packed = period
    table.open = merged([packed])


def _dump_periods(state: State) -> Contents:
    rows = (
        (name, tier, *period)
        for name, table in state.of(Statistics).tables.items()
        for tier, periods in enumerate(table.tiers)
        for period in periods
    )
    return batches(rows, lambda row: len(row[-1]))


def _load_periods(loading: Loading, *rows: Row) -> None:
    for name, tier, *period in rows:
        loading.state.of(Statistics).tables[name].tiers[tier].append(Period(*period))


STATISTICS = Part(
    records=Statistics,
    sections=(
        Section("statistics", _dump_open, _load_open),
        Section("periods", _dump_periods, _load_periods),
    ),
    free=None,
)


def _dump_refused(state: State) -> Contents:
    return batches(state.of(RefusedStarts).rows.values())


def _load_refused(loading: Loading, *rows: Row) -> None:
    for row in rows:
        loading.state.of(RefusedStarts).rows[row[0], row[1]] = RefusedRow(*row)


REFUSED_STARTS = Part(
    records=RefusedStarts,
    sections=(Section("refused_starts", _dump_refused, _load_refused),),
    free=None,
)


def _dump_lapses(state: State) -> Contents:
    minutes = state.of(Lapses).minutes.items()
    return batches((minute, n, *group) for minute, counts in minutes for group, n in counts.items())


def _load_lapses(loading: Loading, *rows: Row) -> None:
    for minute, count, *group in rows:
        loading.state.of(Lapses).minutes.setdefault(minute, {})[Group(*group)] = count


LAPSES = Part(
    records=Lapses,
    sections=(Section("lapses", _dump_lapses, _load_lapses),),
    free=None,
)


def _dump_signals(state: State) -> Contents:
    return batches(state.of(KnownSignals).used_ms.items())


def _load_signals(loading: Loading, *rows: Row) -> None:
    loading.state.of(KnownSignals).used_ms.update(rows)


KNOWN_SIGNALS = Part(
    records=KnownSignals,
    sections=(Section("known_signals", _dump_signals, _load_signals),),
    free=None,
)
