"""Undoes what a request has begun, after its client has gone or has been sent an error.

An offer that stays in effect takes tasks that nobody receives. So a cleanup does not give up when
the cluster has no quorum: it goes on until it has succeeded, or this node stops.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

from quorate.base.errors import QuorateError

T = TypeVar("T")

PAUSE_SECONDS = 0.1  # Between two attempts. Without a quorum, each attempt itself takes seconds.

_log = logging.getLogger(__name__)


class Cleanups:
    """The cleanups that are in progress, by worker."""

    def __init__(self) -> None:
        self._by_worker: dict[str, set[asyncio.Task[None]]] = {}

    def start(self, worker_id: str, cleanup: Coroutine[Any, Any, None]) -> None:
        """Run *cleanup* in the background."""
        task = asyncio.create_task(cleanup)
        self._by_worker.setdefault(worker_id, set()).add(task)
        task.add_done_callback(lambda _: self._ended(worker_id, task))

    async def finished(self, worker_id: str, *, timeout_seconds: float) -> bool:
        """Wait until the cleanups of a worker have ended. Returns False on timeout."""
        tasks = self._by_worker.get(worker_id)
        if not tasks:
            return True
        _, pending = await asyncio.wait(tasks, timeout=timeout_seconds)
        return not pending

    async def close(self, *, timeout_seconds: float) -> None:
        """Wait for all cleanups, and cancel those that take longer than the time limit."""
        tasks = [task for tasks in self._by_worker.values() for task in tasks]
        if not tasks:
            return
        await asyncio.wait(tasks, timeout=timeout_seconds)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    def _ended(self, worker_id: str, task: asyncio.Task[None]) -> None:
        tasks = self._by_worker[worker_id]
        tasks.remove(task)
        if not tasks:
            del self._by_worker[worker_id]
        if not task.cancelled() and (error := task.exception()):
            _log.error("cleaning up after worker %s failed", worker_id, exc_info=error)


async def until_committed(attempt: Callable[[], Awaitable[T]], what: str) -> T:
    """Repeat *attempt*, which must be idempotent, until it raises no `QuorateError`."""
    level = logging.INFO
    while True:
        try:
            return await attempt()
        except QuorateError as error:
            _log.log(level, "%s failed, retrying: %s", what, error)
            level = logging.DEBUG
        await asyncio.sleep(PAUSE_SECONDS)
