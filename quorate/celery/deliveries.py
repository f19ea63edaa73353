"""A leased task on its way through Celery. Both Celery's threads and the I/O thread use it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Protocol

from quorate.celery.messages import Envelope, Object
from quorate.worker.outcomes import Failed, Outcome

STARTED = "started"  # The progress of a task that Celery has acknowledged early.
RETURNED = Failed("returned to its queue", is_returned=True)
REJECTED = Failed("rejected by the worker, which may not know this task; see its log", retry=False)
REVOKED = Failed("revoked by a Celery worker", retry=False)


class Obstacle(Enum):
    """Why a task must not start."""

    REVOKED = "revoked"
    STARTED_BEFORE = "started before"  # It was acknowledged early, and its worker was lost.
    LEASE_ENDED = "lease ended"


class Holder(Protocol):
    """The session that has the lease. Any thread may call it."""

    def mark_soon(self, delivery: Delivery) -> None:
        """Mark the task as started, unless it ends at once."""

    def report(self, delivery: Delivery, outcome: Outcome) -> None:
        """End the lease. Only the first outcome counts."""


@dataclass(slots=True, eq=False, repr=False)
class Delivery:
    holder: Holder
    lease: Object
    queue: str  # As Celery names it.
    envelope: Envelope | None = None
    obstacle: Obstacle | None = None
    is_delivered: bool = False
    is_for_worker: bool = False  # The consumer is a Celery worker, not a plain kombu program.
    has_eta: bool = False
    has_custom_strategy: bool = False  # The task class replaces Celery's default `Strategy`.
    has_request: bool = False  # Celery's `Request` reports the outcome, so an ack is ignored.
    is_in_pool: bool = False
    has_started: bool = False
    has_ended: bool = False

    @property
    def may_run(self) -> bool:
        """Whether it is too late to keep the task from starting."""
        # With Celery's default strategy, `requests.py` can stop a task until it enters the pool.
        is_followed = self.is_for_worker and not self.has_custom_strategy
        return self.is_in_pool if is_followed else self.is_delivered

    @property
    def holds_up_others(self) -> bool:
        """Whether other tasks may wait for this task's key or limits."""
        return self.envelope is not None and "quorate" in self.envelope.headers

    def end(self, outcome: Outcome) -> None:
        if not self.has_ended:
            self.has_ended = True
            self.obstacle = Obstacle.LEASE_ENDED
            self.holder.report(self, outcome)
