"""Notify callers that wait for a task or worker.

The replica passes its events to `Watching`, which serves all callers. Each caller waits on a
`Bell`, a wake-up signal similar to `asyncio.Event`. When the bell rings, the caller reads the state
again, so a spurious wake-up costs only one read. If this node has skipped events, all callers are
woken.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from operator import attrgetter
from typing import Protocol

from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.events import EVENT_KINDS, Event
from quorate.cluster.state_machine.model import TaskStatus
from quorate.gateway.server.evictions import Evictions

_log = logging.getLogger(__name__)

_queue_and_kind = attrgetter("queue", "kind")
_FLOWS = frozenset({"submitted", "completed"})
_FINAL = frozenset(status.value for status in TaskStatus if status.is_final)


class Bell:
    """A wake-up signal. It "rings" when the event that a caller waits for may have happened."""

    def __init__(self, hears: Callable[[Event], bool]) -> None:
        self._hears = hears
        self._rung = asyncio.Event()
        # Log index of the newest matching event. The woken caller must read a state that includes
        # it.
        self.index = 0

    def hear(self, event: Event) -> None:
        """Wake the caller if it is waiting for an event like *event*."""
        if self._hears(event):
            self.index = event.index
            self._rung.set()

    def ring(self) -> None:
        """Wake the caller unconditionally."""
        self._rung.set()

    async def wait(self, until: float) -> bool:
        """Wait for a wake-up until the event loop time *until*. Returns False on timeout."""
        try:
            async with asyncio.timeout_at(until):
                await self._rung.wait()
        except TimeoutError:
            return False
        self._rung.clear()
        return True


class Listener(Protocol):
    """Receives the events of one task or worker. `Bell` and `worker_push.Pushing` implement it."""

    def hear(self, event: Event) -> None:
        """Handle an event."""

    def ring(self) -> None:
        """Read the state again, because events were missed or the node is stopping."""


class Watching:
    """The listeners, by task id and by worker id."""

    def __init__(self) -> None:
        self._by_task: dict[str, list[Listener]] = {}
        self._by_worker: dict[str, list[Listener]] = {}
        self._is_closed = False
        self.told = Counter(dict.fromkeys(EVENT_KINDS, 0))  # The number of events of each kind.
        self.flows: Counter[tuple[str | None, str]] = Counter()  # Event counts by queue and kind.
        self.evictions = Evictions()
        # Events up to this log index are not counted, because they are replayed after a restart.
        self._counted_after = float("inf")

    async def run(self, replica: Replica) -> None:
        """Receive the events of *replica* until cancelled."""
        with replica.subscribed(self):
            self.missed()
            await asyncio.Event().wait()

    def dispatch(self, *events: Event) -> None:
        """Count the events, and pass each to the listeners of its task and of its worker."""
        self._count(events)
        by_task, by_worker = self._by_task, self._by_worker
        if not by_task and not by_worker:
            return
        try:
            for event in events:
                if event.task_id in by_task:
                    for listener in by_task[event.task_id]:
                        listener.hear(event)
                if event.worker_id in by_worker:
                    for listener in by_worker[event.worker_id]:
                        listener.hear(event)
        except Exception as error:  # noqa: BLE001 - A listener's bug must not stop the node.
            _log.error("an event listener failed", exc_info=error)
            self.missed()

    def missed(self) -> None:
        """Make all listeners check the state, because they may have missed events."""
        for listeners in (*self._by_task.values(), *self._by_worker.values()):
            for listener in listeners:
                listener.ring()

    def _count(self, events: Sequence[Event]) -> None:
        if events and events[0].index <= self._counted_after:
            events = [event for event in events if event.index > self._counted_after]
        removed = self.told["removed"]
        for key, equal in groupby(map(_queue_and_kind, events)):
            count = len(list(equal))
            self.told[key[1]] += count
            if key[1] in _FLOWS:
                self.flows[key] += count
        if self.told["removed"] > removed:
            self.evictions.hear(event for event in events if event.kind == "removed")

    def take_flows(self) -> Counter[tuple[str | None, str]]:
        """Return how many tasks of each queue were submitted and completed since the last call."""
        taken, self.flows = self.flows, Counter()
        return taken

    def count_after(self, index: int) -> None:
        """Make the event counters ignore the log entries up to and including *index*."""
        self._counted_after = index

    def close(self) -> None:
        """Wake all current and future waiters, because the node is stopping."""
        self._is_closed = True
        self.missed()

    @contextmanager
    def task_ending(self, task_id: str) -> Iterator[Bell]:
        """Yield a `Bell` that rings when the task ends or is removed."""
        bell = Bell(_is_ending)
        with self._listening(self._by_task, task_id, bell):
            yield bell

    @contextmanager
    def worker_leasing(self, worker_id: str) -> Iterator[Bell]:
        """Yield a `Bell` that rings when the worker gets a lease or its session changes."""
        bell = Bell(_is_leasing)
        with self._listening(self._by_worker, worker_id, bell):
            yield bell

    @contextmanager
    def telling(self, worker_id: str, listener: Listener) -> Iterator[None]:
        """Send the events of the worker and of its tasks to *listener* until the context ends."""
        with self._listening(self._by_worker, worker_id, listener):
            yield

    @contextmanager
    def _listening(
        self, listeners: dict[str, list[Listener]], key: str, listener: Listener
    ) -> Iterator[None]:
        listeners.setdefault(key, []).append(listener)
        if self._is_closed:
            listener.ring()
        try:
            yield
        finally:
            listeners[key].remove(listener)
            if not listeners[key]:
                del listeners[key]


def _is_ending(event: Event) -> bool:
    return event.status in _FINAL or event.kind == "removed"


def _is_leasing(event: Event) -> bool:
    return event.kind == "leased" or event.kind.startswith("worker_")
