"""Ends a worker's process safely while handler threads are still running.

Python cannot stop a thread. If a thread prints while the interpreter shuts down, Python aborts the
process. So this module lets the `atexit` functions run, and then calls `os._exit`, which skips the
rest of the interpreter's shutdown.
"""

from __future__ import annotations

import atexit
import logging
import os
import sys
import threading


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
        atexit._run_exitfuncs()
        sys.stdout.flush()
        os._exit(status)
