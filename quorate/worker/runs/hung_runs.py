"""Restarts the process of a worker command if a handler *hangs*: it goes on long after its timeout.

Nothing else ends a thread. A `Worker` inside another program must not restart that program.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from quorate.worker.context import Context

HUNG_SECONDS = 60.0  # A run hangs if it goes on for this long after its timeout.

log = logging.getLogger(__name__)


def report(context: Context, place: str | None, *, can_restart: bool) -> None:
    """Log that the run of *context* hangs."""
    effect = "restarts to end it" if can_restart else "cannot end it, so a retry may run beside it"
    what = f"task {context.task_id} of type {context.type}"
    when = f"{HUNG_SECONDS:g} s after its timeout" + (f", at {place}" if place else "")
    log.error("%s still runs %s: the worker %s", what, when, effect)


class Restartable(Protocol):
    """A worker in the process."""

    def longest_run_seconds(self) -> float:
        """For how long its oldest run has lasted, among those that have not timed out."""

    def drain_for_restart(self) -> None:
        """Begin to drain, so that the process can restart."""


class Restarter:
    """Decides when the process restarts. Django's command may run several workers in it."""

    def __init__(self, drain_seconds: float) -> None:
        self._drain_seconds = drain_seconds
        self._workers: list[Restartable] = []

    @contextlib.contextmanager
    def including(self, worker: Restartable) -> Iterator[None]:
        """Let *worker* take part in restarts."""
        self._workers.append(worker)
        try:
            yield
        finally:
            self._workers.remove(worker)

    def restart_unless_busy(self) -> None:
        """Drain all workers, unless a run has lasted so long that it may not end in that time."""
        if any(worker.longest_run_seconds() > self._drain_seconds for worker in self._workers):
            return
        log.warning("the worker restarts, to end the handlers that hang")
        for worker in self._workers:
            worker.drain_for_restart()


# A worker command sets it, if its process can restart or will be replaced.
restarter: ContextVar[Restarter | None] = ContextVar("quorate.restarter", default=None)
