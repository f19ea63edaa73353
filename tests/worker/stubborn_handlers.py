"""Handlers that cannot be stopped, for a separate worker process."""

from __future__ import annotations

import ctypes

from quorate.worker.context import Context
from quorate.worker.session import heartbeat
from quorate.worker.tasks import task

heartbeat.FROZEN_OVERRUN_SECONDS = 2


@task("hold")
def hold(_context: Context, seconds: int) -> str:
    """Sleep without releasing the GIL, so no other Python code of the process can run."""
    ctypes.PyDLL(None).sleep(seconds)
    return "done"


@task("ignore")
def ignore(context: Context, seconds: int) -> str:
    """Sleep in a C function, which cannot be interrupted."""
    context.progress("begun")
    ctypes.CDLL(None).sleep(seconds)
    return "done"
