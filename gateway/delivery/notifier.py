"""Notify callers that wait for a task or worker.

One reader of the replica's events serves all callers. Each caller has a bell, which only tells the
caller to read the state again. So ringing a bell without a reason costs only one read. If the
reader has missed events, it therefore rings all bells.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol

from quorate.cluster.errors import QuorateError
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.events import EVENT_KINDS, Event
from quorate.cluster.state_machine.model import TaskStatus

_log = logging.getLogger(__name__)

BATCH_EVENTS = 1_000  # Maximum number of events dispatched at a time, to keep the loop responsive.

_FLOWS = frozenset({"submitted", "completed"})
_FINAL = frozenset(status.value for status in TaskStatus if status.is_final)


class Bell:
    """Rings when the event that its owner waits for may have happened."""

    def __init__(self, hears: Callable[[Event], bool]) -> None:
        self._hears = hears
        self._rung = asyncio.Event()
        self.index = 0  # Log index of the newest matching event: read a state at least as new.

    def hear(self, event: Event) -> None:
        """Ring if *event* is one that the owner waits for."""
        if self._hears(event):
            self.index = event.index
            self._rung.set()

    def ring(self) -> None:
        """Ring without an event."""
        self._rung.set()

    async def wait(self, until: float) -> bool:
        """Wait until it rings, or until the loop time *until*. Returns whether it rang."""
        try:
            async with asyncio.timeout_at(until):
                await self._rung.wait()
        except TimeoutError:
            return False
        self._rung.clear()
        return True


class Listener(Protocol):
    """Receives the events of one task or worker: a bell, or a worker's session."""

    def hear(self, event: Event) -> None:
        """Handle an event."""

    def ring(self) -> None:
        """Check the state: events were missed, or the node is stopping."""


class Watching:
    """The listeners, by task id and by worker id."""

    def __init__(self) -> None:
        self._by_task: dict[str, list[Listener]] = {}
        self._by_worker: dict[str, list[Listener]] = {}
        self._is_closed = False
        self.told = Counter(dict.fromkeys(EVENT_KINDS, 0))  # The number of events of each kind.
        self.flows: Counter[tuple[str | None, str]] = Counter()  # Event counts by queue and kind.
        self._counted_after = float("inf")  # Entries replayed after a start do not count.

    async def run(self, replica: Replica) -> None:
        """Dispatch every event until cancelled. Restarts after missed events and errors."""
        while True:
            events = replica.watch()
            self._ring_all()  # Listeners then check the state for missed events.
            try:
                while batch := await events.batch(BATCH_EVENTS):
                    self.dispatch(*batch)
            except QuorateError as error:
                _log.warning("event reader restarted: %s", error)
            except Exception as error:  # noqa: BLE001 - One listener's bug must not stop the others.
                _log.error("event reader failed and was restarted", exc_info=error)
            else:
                return
            finally:
                events.close()

    def dispatch(self, *events: Event) -> None:
        """Pass each event to the listeners of its task and of its worker."""
        by_task, by_worker, counted_after = self._by_task, self._by_worker, self._counted_after
        counts: dict[tuple[str | None, str], int] = {}  # A `dict` is faster than a `Counter`.
        for event in events:
            if event.index > counted_after:
                key = event.queue, event.kind
                counts[key] = counts.get(key, 0) + 1
            if event.task_id in by_task:
                for listener in by_task[event.task_id]:
                    listener.hear(event)
            if event.worker_id in by_worker:
                for listener in by_worker[event.worker_id]:
                    listener.hear(event)
        for (queue, kind), count in counts.items():
            self.told[kind] += count
            if kind in _FLOWS:
                self.flows[queue, kind] += count

    def take_flows(self) -> Counter[tuple[str | None, str]]:
        """Return how many tasks of each queue were submitted and completed since the last call."""
        taken, self.flows = self.flows, Counter()
        return taken

    def count_after(self, index: int) -> None:
        """Count only the events of log entries after *index* in `told`."""
        self._counted_after = index

    def close(self) -> None:
        """Ring all current and future bells, because the node is stopping."""
        self._is_closed = True
        self._ring_all()

    @contextmanager
    def task_ending(self, task_id: str) -> Iterator[Bell]:
        """Yield a bell that rings when the task ends or is removed."""
        bell = Bell(_is_ending)
        with self._listening(self._by_task, task_id, bell):
            yield bell

    @contextmanager
    def worker_leasing(self, worker_id: str) -> Iterator[Bell]:
        """Yield a bell that rings when the worker gets a lease or its session changes."""
        bell = Bell(_is_leasing)
        with self._listening(self._by_worker, worker_id, bell):
            yield bell

    @contextmanager
    def telling(self, worker_id: str, listener: Listener) -> Iterator[None]:
        """Pass *listener* the events of the worker and of its tasks, until the context ends."""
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

    def _ring_all(self) -> None:
        for listeners in (*self._by_task.values(), *self._by_worker.values()):
            for listener in listeners:
                listener.ring()


def _is_ending(event: Event) -> bool:
    return event.status in _FINAL or event.kind == "removed"


def _is_leasing(event: Event) -> bool:
    return event.kind == "leased" or event.kind.startswith("worker_")
