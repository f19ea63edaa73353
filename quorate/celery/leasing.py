"""The sessions of one channel: opens and retires them as its queues and prefetch count change."""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from celery.concurrency.prefork import TaskPool as PreforkPool
from celery.signals import worker_shutting_down

from quorate.base.values.constants import SLOTS_MAX
from quorate.celery.address import NAME_CHARACTERS_MAX
from quorate.celery.deliveries import Delivery
from quorate.celery.inbox import Inbox
from quorate.celery.link import Link
from quorate.celery.session import ConsumerSession
from quorate.logs import Rarely
from quorate.worker.session.description import Description

PREFETCH_MAX = 10 * SLOTS_MAX  # Each session has a process for its heartbeats.
FULL_SHARE = 0.9  # Sessions count as full from this share, as some slots are always being refilled.

log = logging.getLogger(__name__)


class Leasing:
    """Leases a channel's tasks. Use it on the thread that drains the connection."""

    def __init__(self, link: Link, inbox: Inbox, deliver: Callable[[Delivery], None]) -> None:
        self.worker: Any = None  # Celery's `Consumer`, unless the program uses only kombu.
        self._link = link
        self._inbox = inbox
        self._deliver = deliver
        self._count = 0  # The latest prefetch count.
        self._raised_by = 0  # How much of it a worker has added, other than for an eta.
        self._queues: dict[str, str] = {}  # Celery's name for each of Quorate's queues.
        self._description: Description | None = None  # With the slots of all sessions together.
        self._active: list[ConsumerSession] = []
        self._retired: list[ConsumerSession] = []
        self._rarely = Rarely(log)

    def deliveries(self) -> list[Delivery]:
        sessions = self._retired + self._active
        return [delivery for session in sessions for delivery in session.deliveries.copy().values()]

    def set_prefetch_count(self, count: int) -> None:
        """Set the prefetch count, which applies from the next `serve`.

        A worker adds 1 for each task with an eta. Such a task is due when it arrives, so the
        increase lasts only a moment, and is not worth a new session.
        """
        self._count = count
        if self.worker is not None:
            added = count - self.worker.initial_prefetch_count
            etas = 0
            if added > self._raised_by:
                etas = sum(delivery.has_eta for delivery in self.deliveries())
            # Follow a decrease at once, but an increase only as far as etas do not explain it.
            self._raised_by = min(max(self._raised_by, added - etas), added)

    def serve(self, names: Iterable[str]) -> None:
        """Replace the sessions if the queues or the slots have changed."""
        queues = {self._link.address.queue(name): name for name in sorted(names)}
        if queues and (description := self._describe(tuple(queues))) != self._description:
            self.retire()
            self._queues = queues
            self._open(description)
            self._description = description

    def grow(self) -> None:
        """Add a session if the active ones are full, and the prefetch count allows more tasks."""
        slots = len(self._active) * SLOTS_MAX
        if self._description is None or self._description.slots <= slots or self._inbox.tasks:
            return
        held = sum(task.is_delivered and not task.has_ended for task in self.deliveries())
        if held < FULL_SHARE * slots:
            return
        if slots < PREFETCH_MAX:
            self._open(self._description)
        else:
            self._rarely.warn("cannot prefetch more", f"the limit is {PREFETCH_MAX:,} messages")

    def retire(self) -> None:
        """Lease no more tasks."""
        active, self._active = self._active, []
        self._description = None
        self._retired = [old for old in self._retired if not old.running.done()] + active
        for session in active:
            self._link.run(session.retire)

    def close(self) -> None:
        """Wait for the end of the retired sessions."""
        for session in self._retired:
            self._link.run(session.close)

    def _open(self, description: Description) -> None:
        slots = min(description.slots - len(self._active) * SLOTS_MAX, SLOTS_MAX)
        session = ConsumerSession(
            self._link,
            replace(description, slots=slots),
            queues=self._queues,
            reserve=max(slots - self._concurrency(), 0),
            inbox=self._inbox,
            deliver=self._deliver,
        )
        self._link.run(session.start)
        self._active.append(session)
        worker_shutting_down.connect(self._on_stop_signal)

    def _on_stop_signal(self, **_details: object) -> None:
        """Celery calls this at once, even while a task occupies the main thread."""
        for session in self._retired + self._active:
            session.stop_soon()

    def _describe(self, queues: tuple[str, ...]) -> Description:
        worker = self.worker
        count = worker.initial_prefetch_count + self._raised_by if worker else self._count
        name = worker.hostname if worker else f"{socket.gethostname()}-{os.getpid()}"
        return Description(
            name=name[:NAME_CHARACTERS_MAX],
            # 0 means no limit. The extra slot makes `grow` warn when it reaches the maximum.
            slots=count if count > 0 else PREFETCH_MAX + 1,
            queues=queues,
            types=(),
            has_child_processes=bool(worker) and isinstance(worker.pool, PreforkPool),
            is_round_robin=len(queues) > 1,
            lease_ahead=False,
            takes_large=True,
        )

    def _concurrency(self) -> int:
        """How many tasks may run at once. A pool's `limit` does not follow the autoscaler."""
        worker = self.worker
        if worker is None or not worker.prefetch_multiplier:
            return SLOTS_MAX
        return int(worker.initial_prefetch_count // worker.prefetch_multiplier)
