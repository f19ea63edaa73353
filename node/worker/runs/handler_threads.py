"""The threads of plain handlers. Starting one costs more than all the rest of a short run.

A thread is therefore used again, but only for the same type and tenant, and only if it is as good
as new (`thread_state.py`). Any other thread ends, which frees what the run has left on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any

from quorate.node.worker.context import Context
from quorate.node.worker.runs.thread_state import ThreadState

SPARE_THREADS = 32  # How many more threads may be idle than the worker has slots.

_Job = tuple[asyncio.AbstractEventLoop, contextvars.Context, Callable[[], Any], asyncio.Future[Any]]


class HandlerThread(threading.Thread):
    """A daemon thread, which does not delay the worker's exit. It ends unless it `is_as_new`."""

    def __init__(self, *, may_be_kept: bool = False) -> None:
        """Raises `RuntimeError` if the thread cannot be started."""
        super().__init__(target=self._serve, args=(may_be_kept,), daemon=True)
        self.is_as_new = False  # After its last run.
        self._pid = os.getpid()
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self.start()

    def call(
        self,
        loop: asyncio.AbstractEventLoop,
        variables: contextvars.Context,
        work: Callable[[], Any],
    ) -> asyncio.Future[Any]:
        """Run *work* with the context *variables*. The future belongs to *loop*."""
        future = loop.create_future()
        self._jobs.put((loop, variables, work, future))
        return future

    def end(self) -> None:
        """Let the thread end once its work has returned, as good as new."""
        self._jobs.put(None)

    def _serve(self, may_be_kept: bool) -> None:
        state = ThreadState() if may_be_kept else None
        while self._run_next(state):
            pass

    def _run_next(self, state: ThreadState | None) -> bool:
        """Returns whether the thread goes on."""
        if (job := self._jobs.get()) is None:
            return False
        loop, variables, work, future = job
        settle: Callable[[Any], None]
        try:
            settle, value = future.set_result, variables.run(work)
            goes_on = state is not None and state.is_unchanged()
        except BaseException as error:  # noqa: BLE001 - Any exception fails the attempt.
            settle, value, goes_on = future.set_exception, error, False
        if os.getpid() != self._pid:  # The handler has forked. With uvloop, a return could crash.
            os._exit(_exit_status(value))
        self.is_as_new = goes_on
        with contextlib.suppress(RuntimeError):  # The event loop is closed.
            loop.call_soon_threadsafe(_settle, future, settle, value)
        return goes_on


class HandlerThreads:
    """The idle threads of one worker. Use it on the worker's event loop."""

    def __init__(self, slots: int) -> None:
        self._room = slots + SPARE_THREADS
        # By type and tenant. The one that was used longest ago comes first.
        self._idle: dict[tuple[str, str | None], list[HandlerThread]] = {}

    def take(self, context: Context) -> HandlerThread:
        """A thread for the run of *context*. Raises `RuntimeError` if none can be started."""
        key = context.type, context.tenant
        threads = self._idle.get(key)
        return self._remove(key, threads) if threads else HandlerThread(may_be_kept=True)

    def keep(self, thread: HandlerThread, context: Context) -> None:
        """Take back the thread on which the run of *context* has returned."""
        if not self._room:
            self._remove(*next(iter(self._idle.items()))).end()
        self._room -= 1
        self._idle.setdefault((context.type, context.tenant), []).append(thread)

    def close(self) -> None:
        """End the idle threads."""
        while self._idle:
            self._remove(*next(iter(self._idle.items()))).end()

    def _remove(self, key: tuple[str, str | None], threads: list[HandlerThread]) -> HandlerThread:
        self._room += 1
        if len(threads) == 1:
            del self._idle[key]
        return threads.pop()


def _exit_status(ended: object) -> int:
    """The status with which Python would end a program that has returned or raised *ended*."""
    if not isinstance(ended, BaseException):
        return 0
    code = ended.__cause__.code if isinstance(ended.__cause__, SystemExit) else 1
    return (code or 0) & 0xFF if isinstance(code, int | None) else 1


def _settle(future: asyncio.Future[Any], settle: Callable[[Any], None], value: Any) -> None:
    if not future.done():
        settle(value)
