"""Ends a worker's process safely while handler threads are still running.

Python cannot stop a thread. If a thread prints while the interpreter shuts down, Python aborts the
process. So this module lets the `atexit` functions run, and then calls `os._exit`, which skips the
rest of the interpreter's shutdown.

Before that, Python waits for all threads that are not daemons, such as those of aiosqlite and of
`asyncio.to_thread`. They may never end, so this wait gets a limit.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable

THREADS_SECONDS = 3.0  # How long a worker that has ended waits for its handlers' threads.

log = logging.getLogger(__name__)


class ProcessExit:
    """At exit, ends the process with `os._exit(status)` if `status` is set and threads still run.

    Create it before importing handlers. `atexit` runs functions in reverse order of registration,
    so the exit functions of handler modules then run before this one.
    """

    def __init__(self) -> None:
        self.status: int | None = None
        atexit.register(self._finish)

    def _finish(self) -> None:
        if self.status is not None and threading.active_count() > 1:
            logging.shutdown()  # This is the only `atexit` function that has not run yet.
            os._exit(self.status)


def end_process(status: int) -> None:
    """End the process as `ProcessExit` does, if there are other threads; otherwise do nothing.

    Use this in programs that cannot create a `ProcessExit` before they import their handlers.
    """
    if threading.active_count() > 1:
        exit_now(status)


def exit_now(status: int) -> None:
    """Run the `atexit` functions, and end the process without waiting for any thread."""
    atexit._run_exitfuncs()
    with contextlib.suppress(OSError, RuntimeError):  # The output is closed, or is being written.
        sys.stdout.flush()
    os._exit(status)


def limit_wait_for_threads(end: Callable[[], None]) -> None:
    """Call *end* if threads still keep the process from exiting after `THREADS_SECONDS`.

    A signal interrupts the wait, so that *end* and the `atexit` functions run on the main thread.
    """

    def give_up(_number: int, _frame: object) -> None:
        if names := _awaited_threads():
            log.warning("no longer waiting for these threads: %s", ", ".join(names))
            end()

    if threading.current_thread() is threading.main_thread() and _awaited_threads():
        signal.signal(signal.SIGALRM, give_up)
        signal.setitimer(signal.ITIMER_REAL, THREADS_SECONDS)
        atexit.register(cancel_limit)  # This runs first, so the others may take their time.


def cancel_limit() -> None:
    """Undo `limit_wait_for_threads`."""
    signal.setitimer(signal.ITIMER_REAL, 0)


def _awaited_threads() -> list[str]:
    main = threading.main_thread()
    return [each.name for each in threading.enumerate() if not each.daemon and each is not main]
