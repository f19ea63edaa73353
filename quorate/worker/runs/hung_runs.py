"""Restarts the process of a worker command if a handler *hangs*: it goes on long after its timeout.

Nothing else ends a thread. A `Worker` inside another program must not restart that program.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.worker.context import Context

HUNG_SECONDS = 60.0  # A run hangs if it goes on for this long after its timeout.

Drain = Callable[[], None]  # Lets a worker drain for a restart, without a time limit.

log = logging.getLogger(__name__)


def report(context: Context, place: str | None, *, can_restart: bool) -> None:
    """Log that the run of *context* hangs."""
    effect = "restarts to end it" if can_restart else "cannot end it, so a retry may run beside it"
    what = f"task {context.task_id} of type {context.type}"
    when = f"{HUNG_SECONDS:g} s after its timeout" + (f", at {place}" if place else "")
    log.error("%s still runs %s: the worker %s", what, when, effect)


class Restarter:
    """Restarts the process after its other runs. Django's command may run several workers in it."""

    def __init__(self) -> None:
        self._is_due = False
        self._busy: set[Drain] = set()  # The workers that may have runs that do not hang.
        self._is_ready = asyncio.Event()

    @contextlib.contextmanager
    def including(self, drain: Drain) -> Iterator[None]:
        """Let the worker with this *drain* take part in restarts."""
        self._busy.add(drain)
        try:
            yield
        finally:
            self._note_done(drain)

    def restart(self) -> None:
        """Let all workers drain."""
        log.warning("the worker takes no more tasks, and restarts when its other runs have ended")
        self._is_due = True
        for drain in self._busy:
            drain()

    async def wait_for_others(self, drain: Drain) -> None:
        """During a restart, a worker keeps the leases of its hung runs until all are done."""
        if self._is_due:
            self._note_done(drain)
            await self._is_ready.wait()

    def _note_done(self, drain: Drain) -> None:
        self._busy.discard(drain)
        if not self._busy:
            self._is_ready.set()


# A worker command sets it, if its process can restart or will be replaced.
restarter: ContextVar[Restarter | None] = ContextVar("quorate.restarter", default=None)
