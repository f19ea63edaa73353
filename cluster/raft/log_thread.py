"""A thread that does blocking work on files for an event loop, one job after another.

Every write to the log runs on this thread, so the overhead of a job must be low. A
`ThreadPoolExecutor` would need locks and a second future for each job. The thread wakes the event
loop through a pipe, because `call_soon_threadsafe` holds the GIL while it does so: the loop would
wake up only to wait for the GIL.

A sync on the event loop itself would be faster, but a slow disk would then block the whole node.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from io import RawIOBase
from queue import SimpleQueue
from typing import Any

from quorate.base.system import pipes

# Gets a job's exception, or None if the job succeeded. It is called on the event loop.
Done = Callable[[BaseException | None], None]

_WAKE_UPS_MAX = 4_096  # How many bytes are read from the pipe at once.


class LogThread(Executor):
    """An executor for `loop.run_in_executor`."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._jobs: SimpleQueue[tuple[Callable[[], object], Done] | None] = SimpleQueue()
        self._finished: deque[tuple[Done, Exception | None]] = deque()
        self._thread: threading.Thread | None = None  # Started with the first job.
        self._is_shut_down = False

    def run(self, work: Callable[[], object], done: Done) -> None:
        """Queue a job. This needs no future, and one event-loop iteration less than `submit`."""
        if self._is_shut_down:
            raise RuntimeError("the log thread was shut down")
        if self._thread is None:
            self._thread = self._start()
        self._jobs.put((work, done))

    def submit(self, fn: Callable[..., object], /, *args: Any, **kwargs: Any) -> Any:
        """Queue a job. The result is an asyncio future, so `run_in_executor` need not wrap it."""
        future = self._loop.create_future()
        result = None

        def work() -> None:
            nonlocal result
            if not future.cancelled():
                result = fn(*args, **kwargs)

        def done(error: BaseException | None) -> None:
            if future.cancelled():
                return
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)

        self.run(work, done)
        return future

    def shutdown(self, *_arguments: bool, **_options: bool) -> None:
        """Wait for the jobs that are already queued, report their results, and end the thread."""
        self._is_shut_down = True
        thread, self._thread = self._thread, None
        if thread is None:
            return
        self._jobs.put(None)  # Ends the thread.
        thread.join()
        self._loop.remove_reader(self._wake_ups.fileno())
        self._wake_ups.close()
        self._report()

    def _start(self) -> threading.Thread:
        self._wake_ups, waking = pipes.open_selectable()
        self._loop.add_reader(self._wake_ups.fileno(), self._on_wake_up)
        thread = threading.Thread(target=self._serve, args=(waking,), name="log", daemon=True)
        thread.start()
        return thread

    def _serve(self, waking: RawIOBase) -> None:
        while (job := self._jobs.get()) is not None:
            work, done = job
            self._finished.append((done, _error_of(work)))
            del job, work, done  # Free the job's data before the thread waits for the next job.
            waking.write(b"!")
        waking.close()

    def _on_wake_up(self) -> None:
        # Report before reading, because the read gives the GIL to the other thread. Then report
        # again, because the read may have taken the wake-up of a newer job.
        self._report()
        self._wake_ups.read(_WAKE_UPS_MAX)
        if self._finished:
            self._report()

    def _report(self) -> None:
        while self._finished:
            done, error = self._finished.popleft()
            done(error)


def run_on(thread: Executor, work: Callable[[], None], done: Done) -> None:
    """Run *work* on *thread*, and then *done* on the event loop."""
    if isinstance(thread, LogThread):
        thread.run(work, done)
    else:
        future = asyncio.get_running_loop().run_in_executor(thread, work)
        future.add_done_callback(lambda _future: done(future.exception()))


def _error_of(work: Callable[[], object]) -> Exception | None:
    try:
        work()
    except Exception as error:  # noqa: BLE001 - the job's callback gets it.
        return error
    return None
