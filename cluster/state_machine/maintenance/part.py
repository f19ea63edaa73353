"""The maintenance mode and the refused types as a part of the state, and their query."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.state_machine.maintenance.records import Maintenance, Restriction
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


class MaintenanceView(NamedTuple):
    """What is stopped. The types are sorted."""

    mode: Restriction | None
    refused_types: tuple[tuple[str, Restriction], ...]


@dataclass(frozen=True, slots=True)
class GetMaintenance(Query[MaintenanceView]):
    """The maintenance mode and the refused types."""


@answers(GetMaintenance, scope=all_queues, hides=Hides.NOTHING)
def get_maintenance(state: State, _query: GetMaintenance) -> MaintenanceView:
    """The mode, and all refused types."""
    maintenance = state.of(Maintenance)
    return MaintenanceView(maintenance.mode, tuple(sorted(maintenance.refused_types.items())))


def _dump_mode(state: State) -> Contents:
    mode = state.of(Maintenance).mode
    return [] if mode is None else [tuple(mode)]


def _load_mode(loading: Loading, since_ms: int, reason: str | None, by: str | None) -> None:
    loading.state.of(Maintenance).mode = Restriction(since_ms, reason, by)


def _dump_types(state: State) -> Contents:
    return batches((type_, *stop) for type_, stop in state.of(Maintenance).refused_types.items())


def _load_types(loading: Loading, *rows: Row) -> None:
    for type_, *stop in rows:
        loading.state.of(Maintenance).refused_types[type_] = Restriction(*stop)


MAINTENANCE = Part(
    records=Maintenance,
    sections=(
        Section("maintenance", _dump_mode, _load_mode),
        Section("refused_types", _dump_types, _load_types),
    ),
    free=None,
)
