"""The threads of plain handlers. Starting one costs more than all the rest of a short run.

A thread is therefore used again, but only for the same type and tenant, and only if it is *clean*:
the run has left no state on it (`thread_state.py`). Any other thread ends, which frees that state.
With `keep_thread=True`, every run that returns or raises counts as clean.

A clean thread also ends its run and starts the next, without waiting for the event loop.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import threading
from _thread import RLock
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any

from msgspec import Struct

from quorate.worker.context import Context
from quorate.worker.outcomes import Completed
from quorate.worker.runs.thread_state import ThreadState

SPARE_THREADS = 32  # How many more threads may be idle than the worker has slots and types.


class Job(Struct):
    """One run on a thread."""

    variables: contextvars.Context
    work: Callable[[], Any]
    # Gets the result of `work` on the thread, if the thread is clean. If it returns False, or
    # is not called, `future` gets the result or the exception.
    finish: Callable[[Any], bool]
    future: asyncio.Future[Any]
    keeps_state: bool = False


class HandlerThread(threading.Thread):
    """A daemon thread, which does not delay the worker's exit. It ends unless it is clean."""

    def __init__(self, *, may_be_kept: bool = False) -> None:
        """Raises `RuntimeError` if the thread cannot be started."""
        super().__init__(target=self._serve, args=(may_be_kept,), daemon=True)
        self.is_clean = False  # After its last run.
        self._pid = os.getpid()
        self._variables = contextvars.copy_context()  # The worker's own.
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()
        self.call = self._jobs.put
        self.start()

    def end(self) -> None:
        """Let the thread end once its current work has returned."""
        self._jobs.put(None)

    def _serve(self, may_be_kept: bool) -> None:
        state = ThreadState() if may_be_kept else None
        while self._run_next(state):
            pass

    def _run_next(self, state: ThreadState | None) -> bool:
        """Wait for a job and run it. Returns whether the thread can take another."""
        if (job := self._jobs.get()) is None:
            return False
        loop = job.future.get_loop()
        settle: Callable[[Any], None]
        try:
            settle, value = job.future.set_result, job.variables.run(job.work)
            is_clean = state is not None and (job.keeps_state or state.is_unchanged())
        except BaseException as error:  # noqa: BLE001 - Any exception fails the attempt.
            settle, value = job.future.set_exception, error
            is_clean = state is not None and job.keeps_state
        if os.getpid() != self._pid:  # The handler has forked. With uvloop, a return could crash.
            os._exit(_exit_status(value))
        self.is_clean = is_clean
        try:
            if not (is_clean and self._variables.run(job.finish, value)):
                # An exception refers to this frame, which must not keep it alive in turn.
                # `_settle` empties the list, so that no variable here keeps the value.
                handed_over = [(job.future, settle, value)]
                del job, settle, value
                loop.call_soon_threadsafe(_settle, handed_over)
        except RuntimeError:
            if not loop.is_closed():
                raise
            return False
        return is_clean


class HandlerThreads:
    """The idle threads of one worker. Create it on the worker's event loop."""

    def __init__(
        self, slots: int, types: int, lock: RLock, on_completed: Callable[[int, Completed], None]
    ) -> None:
        """A run that ends on its thread holds the worker's *lock* and calls *on_completed*."""
        self.loop = asyncio.get_running_loop()
        self.lock = lock
        self.on_completed = on_completed
        self.is_closed = False
        self._capacity = slots + types + SPARE_THREADS  # How many more threads may become idle.
        # By type and tenant. The one that was used longest ago comes first.
        self._idle: dict[tuple[str, str | None], list[HandlerThread]] = {}

    def has_idle(self, type_: str, tenant: str | None) -> bool:
        """Whether `take` would start no thread. Only types with a plain handler have idle ones."""
        return (type_, tenant) in self._idle

    def take(self, context: Context) -> HandlerThread:
        """A thread for the run of *context*. Raises `RuntimeError` if none can be started."""
        key = context.type, context.tenant
        with self.lock:
            threads = self._idle.get(key)
            return self._remove(key, threads) if threads else HandlerThread(may_be_kept=True)

    def keep(self, thread: HandlerThread, context: Context) -> None:
        """Take back the thread on which the run of *context* has ended, which must be clean."""
        with self.lock:
            self._capacity -= 1
            self._idle.setdefault((context.type, context.tenant), []).append(thread)
            if self._capacity < 0 or self.is_closed:
                self._end_oldest()

    def close(self) -> None:
        """End the idle threads, and each that becomes idle."""
        with self.lock:
            self.is_closed = True
            while self._idle:
                self._end_oldest()

    def _end_oldest(self) -> None:
        key, threads = next(iter(self._idle.items()))
        self._remove(key, threads).end()

    def _remove(self, key: tuple[str, str | None], threads: list[HandlerThread]) -> HandlerThread:
        self._capacity += 1
        if len(threads) == 1:
            del self._idle[key]
        return threads.pop()


def _exit_status(ended: object) -> int:
    """The status with which Python would end a program that has returned or raised *ended*."""
    if not isinstance(ended, BaseException):
        return 0
    # The worker has replaced a `SystemExit` with an error that has it as its cause.
    code = ended.__cause__.code if isinstance(ended.__cause__, SystemExit) else 1
    if code is None:
        return 0
    return code & 0xFF if isinstance(code, int) else 1


def _settle(handed_over: list[tuple[asyncio.Future[Any], Callable[[Any], None], Any]]) -> None:
    future, settle, value = handed_over.pop()
    if not future.done():
        settle(value)
