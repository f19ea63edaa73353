"""Notify callers that wait for a task, a worker or a key of the store.

The replica passes its events to `Notifier`, which serves all callers. Each caller waits on a
`Wakeup`, and reads the state again when it is woken, so a spurious wake-up costs only one read. If
this node has skipped events, all callers are woken.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from itertools import groupby
from operator import attrgetter
from typing import Protocol, TypeVar

from quorate.base.values.constants import EVENT_KINDS, KEY_EVENT_KINDS
from quorate.base.values.events import Event
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import TaskStatus
from quorate.gateway.delivery.evictions import Evictions

_log = logging.getLogger(__name__)

_queue_and_kind = attrgetter("queue", "kind")
_FLOWS = frozenset({"submitted", "completed"})
_FINAL = frozenset(status.value for status in TaskStatus if status.is_final)


class Wakeup:
    """Wakes a caller when the event that it waits for may have happened."""

    def __init__(self, matches: Callable[[Event], bool]) -> None:
        self._matches = matches
        self._is_woken = False
        self._waiting: asyncio.Future[None] | None = None
        # Log index of the newest matching event, which the woken caller's read must include.
        self.index = 0

    def on_event(self, event: Event) -> None:
        """Wake the caller if it is waiting for an event like *event*."""
        if self._matches(event):
            self.index = event.index
            self.wake()

    def wake(self) -> None:
        """Wake the caller unconditionally."""
        self._is_woken = True
        self._end_wait()

    async def wait(self, until: float) -> bool:
        """Wait for a wake-up until the event loop time *until*. Returns False on timeout."""
        if not self._is_woken:  # An `Event` inside `timeout_at` would cost much more.
            loop = asyncio.get_running_loop()
            self._waiting = loop.create_future()
            timer = loop.call_at(until, self._end_wait)
            try:
                await self._waiting
            finally:
                timer.cancel()
        was_woken, self._is_woken = self._is_woken, False
        return was_woken

    def _end_wait(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)


class Subscriber(Protocol):
    """Receives the events of one task or worker. `Wakeup` and `Pusher` implement it."""

    def on_event(self, event: Event) -> None:
        """Handle an event."""

    def wake(self) -> None:
        """Read the state again, because events were missed or the node is stopping."""


S = TypeVar("S", bound=Subscriber)


class Notifier:
    """The subscribers, by task id, by worker id, and by bucket and key."""

    def __init__(self) -> None:
        self._by_task: dict[str, list[Subscriber]] = {}
        self._by_worker: dict[str, list[Subscriber]] = {}
        self._by_key: dict[str, list[Subscriber]] = {}
        self._is_closed = False
        self.event_counts = Counter(dict.fromkeys(EVENT_KINDS, 0))  # By kind.
        self.flows: Counter[tuple[str | None, str]] = Counter()  # Event counts by queue and kind.
        self.evictions = Evictions()
        self.dead_letters = 0  # How many tasks have failed, without children.
        self._replica: Replica | None = None
        # Events up to this log index are not counted, because they are replayed after a restart.
        self._counted_after = float("inf")

    async def run(self, replica: Replica) -> None:
        """Receive the events of *replica* until cancelled."""
        self._replica = replica
        with replica.subscribed(self):
            self.missed()
            await asyncio.Event().wait()

    @property
    def has_waiters(self) -> bool:
        """Whether there is any subscriber."""
        return bool(self._by_task or self._by_worker or self._by_key)

    def dispatch(self, *events: Event) -> None:
        """Count the events, and pass each to the subscribers of its task, worker or key."""
        self._count(events)
        by_task, by_worker, by_key = self._by_task, self._by_worker, self._by_key
        if not by_task and not by_worker and not by_key:
            return
        try:
            for event in events:
                if event.task_id in by_task:
                    for subscriber in by_task[event.task_id]:
                        subscriber.on_event(event)
                if event.worker_id in by_worker:
                    for subscriber in by_worker[event.worker_id]:
                        subscriber.on_event(event)
                if by_key and event.kind in KEY_EVENT_KINDS:
                    # An event of the store has its bucket in `queue`, and its key in `error`.
                    for subscriber in by_key.get(f"{event.queue}/{event.key}", ()):
                        subscriber.on_event(event)
        except Exception as error:  # noqa: BLE001 - A subscriber's bug must not stop the node.
            _log.error("an event subscriber failed", exc_info=error)
            self.missed()

    def missed(self) -> None:
        """Make all subscribers check the state, because they may have missed events."""
        for subscribers in (
            *self._by_task.values(),
            *self._by_worker.values(),
            *self._by_key.values(),
        ):
            for subscriber in subscribers:
                subscriber.wake()

    def _count(self, events: Sequence[Event]) -> None:
        if events and events[0].index <= self._counted_after:
            events = [event for event in events if event.index > self._counted_after]
        removed, failed = self.event_counts["removed"], self.event_counts["failed"]
        for (queue, kind), group in groupby(map(_queue_and_kind, events)):
            count = len(list(group))
            self.event_counts[kind] += count
            if kind in _FLOWS:
                self.flows[queue, kind] += count
        if self.event_counts["removed"] > removed:
            self.evictions.on_event(event for event in events if event.kind == "removed")
        if self.event_counts["failed"] > failed:
            self.dead_letters += sum(map(self._is_dead_letter, events))

    def _is_dead_letter(self, event: Event) -> bool:
        if event.kind != "failed" or self._replica is None:
            return False
        task = self._replica.machine.state.task(event.task_id or "")
        return task is None or not task.spec.is_child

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

    def task_ending(self, task_id: str) -> AbstractContextManager[Wakeup]:
        """Yield a `Wakeup` for when the task ends or is removed."""
        return self._subscribed(self._by_task, (task_id,), Wakeup(is_ending))

    def task_changing(self, task_id: str) -> AbstractContextManager[Wakeup]:
        """Yield a `Wakeup` for every event of the task."""
        return self._subscribed(self._by_task, (task_id,), Wakeup(lambda _event: True))

    def following(self, task_id: str, subscriber: S) -> AbstractContextManager[S]:
        """Send the events of the task to *subscriber* until the context ends."""
        return self._subscribed(self._by_task, (task_id,), subscriber)

    def keys_changing(self, bucket: str, keys: Iterable[str]) -> AbstractContextManager[Wakeup]:
        """Yield a `Wakeup` for every change of these keys of the store."""
        paths = [f"{bucket}/{key}" for key in keys]
        return self._subscribed(self._by_key, paths, Wakeup(lambda _event: True))

    def is_task_watched(self, task_id: str) -> bool:
        """Whether somebody waits for this task."""
        return task_id in self._by_task

    def is_watched(self, bucket: str, key: str) -> bool:
        """Whether somebody waits for this key of the store."""
        return f"{bucket}/{key}" in self._by_key

    @property
    def watched_keys(self) -> int:
        """For how many keys of the store somebody waits."""
        return len(self._by_key)

    def worker_leasing(self, worker_id: str) -> AbstractContextManager[Wakeup]:
        """Yield a `Wakeup` for when the worker gets a lease or its session changes."""
        return self._subscribed(self._by_worker, (worker_id,), Wakeup(_is_leasing))

    def subscribed(self, worker_id: str, subscriber: S) -> AbstractContextManager[S]:
        """Send the events of the worker and of its tasks to *subscriber* until the context ends."""
        return self._subscribed(self._by_worker, (worker_id,), subscriber)

    @contextmanager
    def _subscribed(
        self, subscribers: dict[str, list[Subscriber]], keys: Collection[str], subscriber: S
    ) -> Iterator[S]:
        for key in keys:
            subscribers.setdefault(key, []).append(subscriber)
        if subscribers is self._by_task and self._replica is not None:
            self._replica.hurry()  # The result may be held back: see `awaited_results.py`.
        if self._is_closed:
            subscriber.wake()
        try:
            yield subscriber
        finally:
            for key in keys:
                subscribers[key].remove(subscriber)
                if not subscribers[key]:
                    del subscribers[key]


def is_ending(event: Event) -> bool:
    """Whether the task of *event* has ended, or was removed."""
    return event.status in _FINAL or event.kind == "removed"


def _is_leasing(event: Event) -> bool:
    return event.kind == "leased" or event.kind.startswith("worker_")
