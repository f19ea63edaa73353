"""Owners as a part of the state. They are kept in the records of the items that they own."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.owners.disowning import Item, Kind, find
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.state import State


def owned_items(state: State) -> Iterator[tuple[Kind, Item]]:
    """Each item that can have owners."""
    for limit in state.flow.listing:
        yield Kind.LIMIT, limit
    for queue in state.tables.queues:
        yield Kind.QUEUE, queue
    for schedule in state.of(Schedules):
        yield Kind.SCHEDULE, schedule


def _dump(state: State) -> Contents:
    owned = ((kind, item) for kind, item in owned_items(state) if item.owners)
    rows = ((kind.value, DEFAULT_NAMESPACE, item.name, item.owners) for kind, item in owned)
    return batches(rows, lambda row: sum(map(len, row[-1])))


def _load(loading: Loading, *rows: Row) -> None:
    for kind, _, name, owners in rows:
        item = find(loading.state, Kind(kind), name)
        if item is None:
            raise ValueError(f"{kind} {name} has owners, but does not exist")
        item.owners = loading.intern(owners)


OWNERS = Part(
    records=None,
    sections=(Section("owners", _dump, _load),),
    free=None,
)
