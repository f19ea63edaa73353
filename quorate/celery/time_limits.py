"""Keeps time limits from ending a task whose function has ended, while it waits for the cluster.

Celery's timers run on while a task submits its successors and stores its result. It has no hook at
the end of the function, nor before a hard limit, so this module uses private names.
"""

from __future__ import annotations

import mmap
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import wraps
from types import FrameType
from typing import Any

from celery import signals
from celery.concurrency.asynpool import AsynPool
from celery.exceptions import SoftTimeLimitExceeded
from kombu.asynchronous import get_event_loop

ATTEMPT_SECONDS = 120.0  # Longer than any attempt to reach the cluster.
GRACE_SECONDS = 2.0  # Time to reach the next request, or the end of the task.
RECHECK_SECONDS = 0.5
_SLOTS = 1 << 16
_ENDINGS = {("celery.app.task", "retry"), ("celery.app.task", "replace")}

# Until when each process is spared from the hard limit, by its pid modulo `_SLOTS`.
# A worker shares this memory with its forks.
_spared_until = memoryview(mmap.mmap(-1, 8 * _SLOTS)).cast("d")


def has_function_ended() -> bool:
    """Whether the running task has returned or raised, or has called `retry` or `replace`."""
    frame: FrameType | None = sys._getframe()
    is_ending = False
    while frame is not None:
        function = frame.f_globals.get("__name__"), frame.f_code.co_name
        is_ending |= function in _ENDINGS
        if function == ("celery.app.trace", "trace_task"):
            # Celery sets these locals once the task's function has returned or raised.
            return is_ending or frame.f_locals.get("state") is not None or "exc" in frame.f_locals
        frame = frame.f_back
    return False


@contextmanager
def spared() -> Iterator[None]:
    """Postpone the kill at a hard limit. The exception of a limit ends only the `with` block."""
    slot = os.getpid() % _SLOTS
    gevent_timeout = getattr(sys.modules.get("gevent"), "Timeout", SoftTimeLimitExceeded)
    _spared_until[slot] = time.monotonic() + ATTEMPT_SECONDS
    try:
        with suppress(SoftTimeLimitExceeded, gevent_timeout):
            yield
    finally:
        _spared_until[slot] = time.monotonic() + GRACE_SECONDS


def _sparing(on_hard_timeout: Any) -> Any:
    @wraps(on_hard_timeout)
    def expire(pool: Any, job: int) -> None:
        pid = getattr(pool._cache.get(job), "_worker_pid", None)
        if pid and time.monotonic() < _spared_until[pid % _SLOTS]:
            pool._tref_for_id[job] = get_event_loop().call_later(
                RECHECK_SECONDS, pool._on_hard_timeout, job
            )
        else:
            on_hard_timeout(pool, job)

    return expire


def _begin_task(**_: object) -> None:
    _spared_until[os.getpid() % _SLOTS] = 0.0


AsynPool._on_hard_timeout = _sparing(AsynPool._on_hard_timeout)
signals.task_prerun.connect(_begin_task, weak=False)
