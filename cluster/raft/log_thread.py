"""A thread that does blocking work on files for an event loop, one job after another.

Every write to the log runs on this thread, so the overhead of a job must be low. A
`ThreadPoolExecutor` would need locks and a second future for each job.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from queue import SimpleQueue
from typing import Any

_Job = tuple[Callable[[], object], asyncio.Future[object]]


class LogThread(Executor):
    """An executor for `loop.run_in_executor`."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()  # None ends the thread.
        self._thread: threading.Thread | None = None  # Started when the first job is submitted.
        self._is_shut_down = False

    def submit(self, fn: Callable[..., object], /, *args: Any, **kwargs: Any) -> Any:
        """Queue a job. The result is an asyncio future, so `run_in_executor` need not wrap it."""
        if self._is_shut_down:
            raise RuntimeError("the log thread was shut down")
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="log", daemon=True)
            self._thread.start()
        future = self._loop.create_future()
        self._jobs.put((partial(fn, *args, **kwargs), future))
        return future

    def shutdown(self, wait: bool = True, **_options: bool) -> None:
        """End the thread once it has finished the jobs that are already queued."""
        self._is_shut_down = True
        self._jobs.put(None)
        if wait and self._thread is not None:
            self._thread.join()

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._do(*job)
            del job  # Free the job's data before the thread waits for the next job.

    def _do(self, work: Callable[[], object], future: asyncio.Future[object]) -> None:
        if future.cancelled():
            return
        result = error = None
        try:
            result = work()
        except Exception as raised:  # noqa: BLE001 - the future reports it.
            error = raised
        # `RuntimeError` means that the loop is closed, so nothing is waiting for the result.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(_finish, future, result, error)


def run_on(thread: Executor, work: Callable[[], None]) -> asyncio.Future[None]:
    """Run *work* on *thread*. For a `LogThread`, bypass `run_in_executor` and its slow checks."""
    if isinstance(thread, LogThread):
        future: asyncio.Future[None] = thread.submit(work)
        return future
    return asyncio.get_running_loop().run_in_executor(thread, work)


def _finish(future: asyncio.Future[object], result: object, error: Exception | None) -> None:
    if future.cancelled():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
