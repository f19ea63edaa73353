"""Collects the reference cycles of ended runs, which hold their handlers' local variables.

The frames of a failed run are cleared once the log handlers have seen them, because a GPU's memory
causes no growth that could be measured. A test keeps its exceptions, and so their variables.

An exception refers to its frames, and their variables often refer back to it: in handlers, in
libraries and in steps. Python starts a collection by the number of new objects, not by their size.
Runs that return leave no objects, so even a busy worker might keep gigabytes for ever.
"""

from __future__ import annotations

import asyncio
import contextvars
import gc
import traceback
import weakref

from quorate.base.system.allocator import release_free_pages
from quorate.base.system.clocks import monotonic_seconds
from quorate.base.system.own_memory import MemoryGrowth
from quorate.worker.runs.run_logs import after_pending_records

GROWTH_BYTES_MAX = 32_000_000  # More growth since the last collection starts the next at once.
DELAY_SECONDS_MIN = 1.0
TIME_SHARE_MAX = 0.01  # How much of the time the delayed collections may take.
_KEPT = "_quorate_keeps_variables"


class Garbage:
    """Decides when this process collects. It never does if the program has turned that off."""

    def __init__(self) -> None:
        self._growth = MemoryGrowth()
        self._delay_seconds = DELAY_SECONDS_MIN
        self._loops_with_timer: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()

    def has_grown(self) -> bool:
        """Whether the process has grown so much that a collection should not wait."""
        return _may_collect() and self._growth.in_bytes() > GROWTH_BYTES_MAX

    def collect_if_grown(self) -> None:
        if self.has_grown():
            self._collect()

    def collect_later(self, loop: asyncio.AbstractEventLoop) -> None:
        """Collect what is still in use now, or causes no growth, such as the memory of a GPU."""
        if loop not in self._loops_with_timer and _may_collect():
            self._loops_with_timer.add(loop)
            loop.call_later(self._delay_seconds, self._on_timer, context=contextvars.Context())

    def _on_timer(self) -> None:
        self._loops_with_timer.discard(asyncio.get_running_loop())
        after_pending_records(self._collect)

    def _collect(self) -> None:
        if not _may_collect():
            return
        began = monotonic_seconds()
        gc.collect()
        release_free_pages()  # Otherwise new garbage could fill them without any growth.
        self._delay_seconds = max(DELAY_SECONDS_MIN, (monotonic_seconds() - began) / TIME_SHARE_MAX)
        self._growth.reset()


def keep_variables(error: BaseException) -> None:
    """Let `free_variables` pass *error* by."""
    vars(error)[_KEPT] = True


def free_variables(error: BaseException) -> None:
    """Clear the ended frames of a run's *error*, and of the exceptions that have led to it."""
    pending: list[BaseException | None] = [] if _KEPT in vars(error) else [error]
    seen: set[int] = set()
    while pending:
        if (one := pending.pop()) is None or id(one) in seen:
            continue
        seen.add(id(one))
        pending += (one.__cause__, one.__context__)
        pending += one.exceptions if isinstance(one, BaseExceptionGroup) else ()
        for frame, _line in traceback.walk_tb(one.__traceback__):
            # CPython tracks a frame once its call has ended. To clear a suspended one would close
            # its coroutine, which may be a library's that has only passed the exception on.
            if gc.is_tracked(frame):
                frame.clear()


def _may_collect() -> bool:
    return gc.isenabled() and gc.get_threshold()[0] > 0


GARBAGE = Garbage()
