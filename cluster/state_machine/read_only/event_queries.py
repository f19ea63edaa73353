"""Queries about the events that are kept, and their results."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.base.values.events import Event, Position
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, all_queues, no_queue
from quorate.cluster.state_machine.state import State


class EventSpan(NamedTuple):
    """The range of events that are kept. All events after the position `oldest` can be read."""

    oldest: Position  # The position of the event that was dropped last.
    newest: Position


@dataclass(frozen=True, slots=True)
class GetEventSpan(Query[EventSpan]):
    """The range of events that are kept."""


@answers(GetEventSpan, scope=no_queue, hides=Hides.NOTHING)
def span(state: State, _query: GetEventSpan) -> EventSpan:
    """The range of events that are kept."""
    return EventSpan(state.ring.dropped, state.ring.newest)


class Events(NamedTuple):
    """All events after the requested position, in order, up to the limit."""

    events: tuple[Event, ...]


class EventsGone(NamedTuple):
    """Some of the requested events are no longer kept."""

    oldest: Position  # All events after this position are kept.


@dataclass(frozen=True, slots=True)
class EventsAfter(Query[Events | EventsGone]):
    """The events that follow a position, up to *limit*.

    The result is empty if this node has not yet applied the log up to that position.
    """

    position: Position
    limit: int = event_history.EVENTS_MAX


@answers(EventsAfter, scope=all_queues, hides=Hides.NOTHING)
def events_after(state: State, query: EventsAfter) -> Events | EventsGone:
    """The events after a position, or `EventsGone` if some of them are no longer kept."""
    if query.position < state.ring.dropped:
        return EventsGone(state.ring.dropped)
    return Events(state.ring.after(query.position, query.limit))


def as_kept(state: State, event: Event) -> Event:
    """*event*, of which a node has kept a copy, without its text if its task was removed since.

    If the state no longer has the event, an archived task counts as gone.
    """
    if not event_history.has_text_of_task(event):
        return event
    if event.position > state.ring.dropped:
        return state.ring.at(event.position)
    task = state.task(event.task_id or "")
    is_kept = task is not None and task.created.index <= event.index
    return event if is_kept else event._replace(detail=event_history.ERASED)
