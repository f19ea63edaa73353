"""The newest events as a part of the state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import pairwise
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


def _check(state: State) -> Iterator[str]:
    """The stored events are sorted, and their number and total size are within the limits."""
    kept = list(state.ring)
    if len(kept) > event_history.EVENTS_MAX or state.ring.bytes_used > event_history.BYTES_MAX:
        yield (
            f"{len(kept)} events of {state.ring.bytes_used} bytes are kept; the limits are "
            f"{event_history.EVENTS_MAX} events and {event_history.BYTES_MAX} bytes"
        )
    if state.ring.bytes_used != sum(map(event_history.bytes_of, kept)):
        yield f"the events are wrongly counted as {state.ring.bytes_used} bytes"
    positions = [state.ring.dropped, *(event.position for event in kept)]
    if any(before >= after for before, after in pairwise(positions)):
        yield "the events are not in order"
    if positions[-1].index > state.now.index:
        yield f"an event has index {positions[-1].index}, above the newest entry {state.now.index}"


EVENTS = Part(
    records=None,
    sections=(
        Section("ring", _dump_ring, _load_ring),
        Section("events", _dump_events, _load_events),
    ),
    loaded=_loaded,
    free=_free,
    check=_check,
    bytes_used=None,
    new_cluster=_forget_all,
)
