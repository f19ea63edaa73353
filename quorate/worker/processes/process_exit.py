"""Ends a worker's process safely while handler threads are still running.

Python cannot stop a thread. If a thread prints while the interpreter shuts down, Python aborts the
process. So this module lets the `atexit` functions run, and then calls `os._exit`, which skips the
rest of the interpreter's shutdown.

Before that, Python waits for all threads that are not daemons, such as those of aiosqlite and of
`asyncio.to_thread`. They may never end, so this wait gets a limit.

If runs were abandoned, the process kills its descendants, so that none runs beside a task's next
attempt. It does so last: resources may own some of them, and a handler that waits for one would
take its end for success.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import sys
import threading
from collections.abc import Callable

from quorate.base.system.descendants import kill, kill_children, suspend_descendants
from quorate.base.system.signals import cancel_alarm, set_alarm
from quorate.worker.session import watch_board

THREADS_SECONDS = 3.0  # How long a worker that has ended waits for its handlers' threads.
_LAST_TURN_SECONDS = 0.2  # How long the exiting thread keeps the GIL.

log = logging.getLogger(__name__)

_has_abandoned_runs = False


class ProcessExit:
    """At exit, ends the process with `os._exit(status)` if `status` is set and threads still run.

    Create it before importing handlers. `atexit` runs functions in reverse order of registration,
    so the exit functions of handler modules then run before this one.
    """

    def __init__(self) -> None:
        self.status: int | None = None
        atexit.register(self._finish)

    def _finish(self) -> None:
        if self.status is not None:
            if threading.active_count() > 1:
                logging.shutdown()  # This is the only `atexit` function that has not run yet.
                _exit(self.status)
            kill_abandoned()


def end_process(status: int) -> None:
    """End the process as `ProcessExit` does, if there are other threads; otherwise return.

    Use this in programs that cannot create a `ProcessExit` before they import their handlers.
    """
    if threading.active_count() > 1:
        exit_now(status)
    kill_abandoned()


def exit_now(status: int) -> None:
    """Run the `atexit` functions, and end the process without waiting for any thread."""
    atexit._run_exitfuncs()
    with contextlib.suppress(OSError, RuntimeError):  # The output is closed, or is being written.
        sys.stdout.flush()
    _exit(status)


def note_abandoned_run() -> None:
    """Note that a worker ends although a run has not finished."""
    global _has_abandoned_runs
    # Only a worker command has a board. A `Worker` in another program must not kill descendants.
    _has_abandoned_runs = watch_board.current is not None


def kill_abandoned() -> None:
    if _has_abandoned_runs:
        kill_descendants()


def kill_abandoned_multiprocessing() -> None:
    """Kill the children of `multiprocessing` early, because Python's exit waits for them."""
    multiprocessing = sys.modules.get("multiprocessing") if _has_abandoned_runs else None
    if multiprocessing and (pids := [child.pid for child in multiprocessing.active_children()]):
        kill_children(pids)
        # It would wait for ever for the lock that an idle process of a `Pool` was holding.
        atexit.unregister(sys.modules["multiprocessing.util"]._exit_function)


def kill_descendants() -> None:
    """Kill what the handlers of a worker command have started. The process must end right after."""
    if board := watch_board.current:
        roots = board.roots(os.getpid())  # The first is this process.
        descendants = suspend_descendants(roots, spared=board.watch.spared)
        # Keep the GIL to the end, so that no handler continues after its subprocess.
        sys.setswitchinterval(_LAST_TURN_SECONDS)
        kill([*roots[1:], *descendants])


def limit_wait_for_threads(end: Callable[[], None]) -> None:
    """Call *end* if threads still keep the process from exiting after `THREADS_SECONDS`.

    An alarm interrupts the wait, so that *end* and the `atexit` functions run on the main thread.
    """

    def give_up() -> None:
        if names := _awaited_threads():
            log.warning("no longer waiting for these threads: %s", ", ".join(names))
            end()

    if threading.current_thread() is threading.main_thread() and _awaited_threads():
        set_alarm(THREADS_SECONDS, give_up)
        atexit.register(cancel_alarm)  # This runs first, so the others may take their time.


def _exit(status: int) -> None:
    kill_abandoned()
    os._exit(status)


def _awaited_threads() -> list[str]:
    main = threading.main_thread()
    return [t.name for t in threading.enumerate() if not t.daemon and t is not main]
