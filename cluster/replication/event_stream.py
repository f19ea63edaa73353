"""Streams events from a given position: first the stored events, then new ones as they occur.

Each node keeps its newest events in a buffer that all its readers share. The replicated state also
stores some events, and these are the same on every node. A reader that needs older events gets an
error.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from enum import Enum
from itertools import dropwhile
from typing import NamedTuple, Protocol, Self

from quorate.base.errors import EventsLost
from quorate.base.values.events import Event, Position
from quorate.cluster.replication.recent_events import History
from quorate.cluster.settings import KEPT_EVENTS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.read_only.event_queries import (
    Events,
    EventsAfter,
    EventsGone,
    GetEventSpan,
    as_kept,
)


class From(Enum):
    """Where a reader without a position starts."""

    NOW = "now"  # Start at the first event that this node applies after the call.
    OLDEST = "oldest"  # Start at the oldest event that the state machine still stores.


class Subscriber(Protocol):
    """Receives events while the node applies the log. Its methods must not block or raise."""

    @property
    def has_waiters(self) -> bool:
        """Whether a client is waiting for events, and so would notice a delay."""

    def dispatch(self, *events: Event) -> None:
        """Handle the next events."""

    def missed(self) -> None:
        """Called when this node has installed a snapshot and thereby skipped some events."""


class EventRange(NamedTuple):
    """Events of a range of log entries, in order.

    Each item of `groups` holds the events of one or more entries.
    """

    complete_from: int  # No event at or after this log index is missing.
    groups: Sequence[Iterable[Event]]


class Watch:
    """An async iterator over events, in order, without gaps or duplicates. It must be closed."""

    def __init__(
        self,
        machine: StateMachine,
        history: History,
        after: Position,
        on_close: Callable[[Watch], object],
    ) -> None:
        # The reader starts after this position, which may be ahead of what this node has applied.
        self.start = after
        self._machine = machine
        self._history = history
        self._on_close = on_close
        self._reached = after  # Events up to this position were yielded or are in `_events`.
        self._events: deque[Event] = deque()  # Events ready to be yielded.
        self._next: int  # The number of the next group of events to load from `history`.
        self._arrived = asyncio.Event()
        self.is_closed = False
        self._opened_at = history.newest
        group_number = history.find(after)
        # An erasure removes data only from the state's events, so `history` may still have it.
        if group_number is None or after.index < machine.state.of(Operations).erase_before - 1:
            self._catch_up()
        else:
            self._next = group_number

    def wake(self) -> None:
        """Wake the reader after new events have arrived or a snapshot has replaced the state."""
        self._arrived.set()

    def close(self) -> None:
        """End the iteration after the events that are already loaded, and wake a waiting reader."""
        self.is_closed = True
        self._arrived.set()
        self._on_close(self)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        """Return the next event.

        Raises:
            EventsLost: the reader is so far behind that the next events are no longer kept.
        """
        if not await self._wait_for_event():
            raise StopAsyncIteration
        return self._events.popleft()

    async def batch(self, events_max: int) -> list[Event]:
        """Return the next events, at most *events_max*; an empty list after `close`.

        Raises:
            EventsLost: see `__anext__`.
        """
        events: list[Event] = []
        if not await self._wait_for_event():
            return events
        while len(events) < events_max and (self._events or self._load_group()):
            events.append(self._events.popleft())
        return events

    async def _wait_for_event(self) -> bool:
        """Wait for an event; False if there will be no more."""
        while not self._events and not self._load_group():
            if self.is_closed:
                return False
            self._arrived.clear()
            await self._arrived.wait()
        return True

    def _load_group(self) -> bool:
        """Load the next group of events from the history. Return False if there is none yet.

        Raises:
            EventsLost: the next events are no longer kept.
        """
        while not self._events and self._next != self._history.end:
            if self._next < self._history.first:
                self._catch_up()
                continue
            events = self._history[self._next]
            self._next += 1
            if events[0].position <= self._opened_at:  # Its task may have been removed since.
                events = tuple([as_kept(self._machine.state, event) for event in events])
            self._extend(events)
        return bool(self._events)

    def _catch_up(self) -> None:
        """Load all further events from the state machine, and continue at the history's end."""
        page = self._machine.answer(EventsAfter(self._reached))
        if isinstance(page, EventsGone):
            raise EventsLost(
                f"events after {_format(self._reached)} are no longer kept; "
                f"the oldest position to continue from is {_format(page.oldest)}",
                page.oldest,
            )
        self._next = self._history.end
        self._extend(page.events)

    def _extend(self, events: tuple[Event, ...]) -> None:
        """Queue *events*, except those that the reader already got from this or another node."""
        if not events or events[-1].position <= self._reached:
            return
        if events[0].position <= self._reached:
            self._events.extend(dropwhile(lambda event: event.position <= self._reached, events))
        else:
            self._events.extend(events)
        self._reached = events[-1].position


class Watches:
    """All event readers on this node."""

    def __init__(self, machine: StateMachine, *, events_max: int = KEPT_EVENTS) -> None:
        self._machine = machine
        self._history = History(machine.answer(GetEventSpan()).newest, events_max=events_max)
        self._open: dict[Watch, None] = {}
        self._subscribers: list[Subscriber] = []

    @property
    def are_awaited(self) -> bool:
        """Whether anybody on this node waits for events."""
        return bool(self._open) or any(subscriber.has_waiters for subscriber in self._subscribers)

    @contextmanager
    def subscribed(self, subscriber: Subscriber) -> Iterator[None]:
        """Pass all new events to *subscriber* until the context ends."""
        self._subscribers.append(subscriber)
        try:
            yield
        finally:
            self._subscribers.remove(subscriber)

    def open(self, after: Position | From) -> Watch:
        """Open a reader for all events that follow the position *after*.

        Raises:
            EventsLost: events after this position are no longer kept.
        """
        span = self._machine.answer(GetEventSpan())
        if after is From.NOW:
            after = span.newest
        elif after is From.OLDEST:
            after = span.oldest
        watch = Watch(
            self._machine, self._history, after, lambda closed: self._open.pop(closed, None)
        )
        self._open[watch] = None
        return watch

    def of_entries(self, first: int, last: int) -> EventRange:
        """Return the events of the log entries *first* to *last* that are still stored.

        The result may also contain events of entries outside this range.
        """
        start = Position(first, -1)  # Just before the entry's first event.
        group_number = self._history.find(start)
        if group_number is not None:
            return EventRange(first, self._history.groups(group_number, last))
        # Fall back on the state machine, which after a restart has events that `_history` lacks.
        oldest = max(self._machine.answer(GetEventSpan()).oldest, start)
        page = self._machine.answer(EventsAfter(oldest))
        assert isinstance(page, Events)
        return EventRange(first if oldest == start else oldest.index + 1, [page.events])

    def push(self, events: tuple[Event, ...]) -> None:
        """Store the events of one entry, and wake the readers."""
        if not events:
            return
        self._history.add(events)
        for subscriber in self._subscribers:
            subscriber.dispatch(*events)
        newest = events[-1][:2]  # The last event's position, as a plain tuple.
        for watch in self._open:
            # A reader that reconnected from another node may have seen these events already.
            if newest > watch.start:
                watch.wake()

    def jumped(self) -> None:
        """After installing a snapshot, publish the skipped events if the new state has them all."""
        page = self._machine.answer(EventsAfter(self._history.newest))
        if isinstance(page, EventsGone):
            self.restart()
        else:
            self.push(page.events)
        for watch in self._open:
            watch.wake()

    def restart(self) -> None:
        """Forget the events that this node has kept, and tell the subscribers to read the state."""
        self._history.restart(self._machine.answer(GetEventSpan()).newest)
        for subscriber in self._subscribers:
            subscriber.missed()

    def close(self) -> None:
        """Close all readers."""
        for watch in list(self._open):
            watch.close()


def _format(position: Position) -> str:
    return f"{position.index}.{position.offset}"
