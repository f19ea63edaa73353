"""Warns when all slots of a worker have handlers that wait for other tasks.

If no other worker runs those tasks, the handlers will wait forever. This module only warns: it
stops no handler.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator

from quorate.client.current_run import HandlerRun, current_run, waits
from quorate.worker.session.slots import Slots

# Warn only after all handlers have waited this long. Shorter waits are normal.
WARNING_SECONDS = 10.0

log = logging.getLogger(__name__)


class Waiting:
    """The handlers of one worker that wait for other tasks. Create it on the worker's loop."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots  # Only the waiting handlers are counted in these.
        self._loop = asyncio.get_running_loop()
        self._waits: dict[int, list[str]] = {}  # The ids of the awaited tasks, by lease token.
        self._warning: asyncio.TimerHandle | None = None

    def watch(self) -> None:
        """Let the runs that copy the current context variables report when they wait for a task."""
        waits.set(self._wait)

    @contextlib.contextmanager
    def _wait(self, task_id: str) -> Iterator[None]:
        """Record, from any thread, that the calling handler waits for the task in this block."""
        run = current_run.get()
        assert run is not None, "only runs have the worker's context variables"
        self._on_loop(self._begin, run, task_id)
        try:
            yield
        finally:
            self._on_loop(self._end, run, task_id)

    def _begin(self, run: HandlerRun, task_id: str) -> None:
        if run.lease_token not in self._waits:
            self._slots.take(run.type)
        self._waits.setdefault(run.lease_token, []).append(task_id)
        if self._warning is None and self._slots.free <= 0:
            self._warning = self._loop.call_later(WARNING_SECONDS, self._warn)

    def _end(self, run: HandlerRun, task_id: str) -> None:
        self._waits[run.lease_token].remove(task_id)
        if not self._waits[run.lease_token]:
            del self._waits[run.lease_token]
            self._slots.give(run.type)
        if self._warning is not None and self._slots.free > 0:
            self._warning.cancel()
            self._warning = None

    def _warn(self) -> None:
        log.warning(
            "all slots (%d) have handlers that wait for other tasks, such as %s: if no other worker"
            " runs those tasks, none will end; start a worker for them, or raise --slots",
            len(self._waits),
            next(iter(self._waits.values()))[0],
        )

    def _on_loop(
        self, change: Callable[[HandlerRun, str], None], run: HandlerRun, task_id: str
    ) -> None:
        with contextlib.suppress(RuntimeError):  # The worker has ended.
            self._loop.call_soon_threadsafe(change, run, task_id)
