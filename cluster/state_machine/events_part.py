"""The newest events as a part of the state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import MappingProxyType

from quorate.base.values.events import Event, Position, values_of_event
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.event_history import Ring
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.state import State

_EVENT_STATUSES: Mapping[str | None, TaskStatus | WorkerStatus | None] = MappingProxyType(
    {None: None} | {status.value: status for status in (*TaskStatus, *WorkerStatus)}
)


class _Expected:
    """How many events the snapshot announces."""

    count = 0


def _dump_ring(state: State) -> Contents:
    yield *state.ring.dropped, len(state.ring)


def _load_ring(loading: Loading, index: int, offset: int, count: int) -> None:
    loading.state.ring.dropped = Position(index, offset)
    loading.notes(_Expected).count = count


def _dump_events(state: State) -> Contents:
    for events in batches(state.ring, event_history.bytes_of):
        yield [values_of_event(event) for event in events]


def _load_events(loading: Loading, *rows: Row) -> None:
    events = [Event(*map(loading.intern, row)) for row in rows]
    loading.state.ring.extend(
        [event._replace(status=_EVENT_STATUSES[event.status]) for event in events]
    )


def _loaded(loading: Loading) -> None:
    count, expected = len(loading.state.ring), loading.notes(_Expected).count
    if count != expected:
        raise ValueError(f"it has {count} events, expected {expected}")


def _forget_all(state: State) -> None:
    """Drop all events. A client that asks for those after an old position gets `EventsGone`."""
    state.ring = Ring()
    state.ring.dropped = Position(state.now.index, 0)


def _free(state: State) -> Iterator[None]:
    _forget_all(state)
    yield


EVENTS = Part(
    records=None,
    sections=(
        Section("ring", _dump_ring, _load_ring),
        Section("events", _dump_events, _load_events),
    ),
    loaded=_loaded,
    free=_free,
    new_cluster=_forget_all,
)
