"""Warns when all slots of a worker have handlers that wait for other tasks.

If no other worker runs those tasks, the handlers will wait forever. This module only warns: it
stops no handler.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator

from quorate.client.current_run import current_run, waits

# Warn only after all handlers have waited this long. Shorter waits are normal.
WARNING_SECONDS = 10.0

log = logging.getLogger(__name__)


class Waiting:
    """The handlers of one worker that wait for other tasks. Create it on the worker's loop."""

    def __init__(self, slots: int) -> None:
        self._slots = slots
        self._loop = asyncio.get_running_loop()
        # Pairs of a handler's lease token and the id of the task that the handler waits for.
        self._waits: list[tuple[int, str]] = []
        self._warning: asyncio.TimerHandle | None = None

    def watch(self) -> None:
        """Let the runs that copy the current context variables report when they wait for a task."""
        waits.set(self._wait)

    @contextlib.contextmanager
    def _wait(self, task_id: str) -> Iterator[None]:
        """Record, from any thread, that the calling handler waits for the task in this block."""
        run = current_run.get()
        assert run is not None, "only runs have the worker's context variables"
        token = run.lease_token
        self._on_loop(self._begin, token, task_id)
        try:
            yield
        finally:
            self._on_loop(self._end, token, task_id)

    def _begin(self, token: int, task_id: str) -> None:
        self._waits.append((token, task_id))
        if self._warning is None and self._are_all_waiting:
            self._warning = self._loop.call_later(WARNING_SECONDS, self._warn)

    def _end(self, token: int, task_id: str) -> None:
        self._waits.remove((token, task_id))
        if self._warning is not None and not self._are_all_waiting:
            self._warning.cancel()
            self._warning = None

    @property
    def _are_all_waiting(self) -> bool:
        return len({token for token, _ in self._waits}) >= self._slots

    def _warn(self) -> None:
        log.warning(
            "all slots (%d) have handlers that wait for other tasks, such as %s: if no other worker"
            " runs those tasks, none will end; start a worker for them, or raise --slots",
            self._slots,
            self._waits[0][1],
        )

    def _on_loop(self, change: Callable[[int, str], None], token: int, task_id: str) -> None:
        with contextlib.suppress(RuntimeError):  # The worker has ended.
            self._loop.call_soon_threadsafe(change, token, task_id)
