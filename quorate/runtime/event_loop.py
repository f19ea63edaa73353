"""Process runtime: running and cancelling work on the event loop, and garbage collection.

A full garbage collection visits every object. With a million tasks, it blocks the event loop for
more than a second. Task records have no reference cycles, so reference counting frees them. A node
therefore runs the collector from a timer, on new objects only, and freezes those that survive
(`gc.freeze`), so that it never visits them again. The timer also runs while a node loads its state,
because most objects are created then.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

from quorate.base.system.loops import new_internal_loop

T = TypeVar("T")


def run(
    main: Coroutine[Any, Any, T],
    new_loop: Callable[[], asyncio.AbstractEventLoop] = new_internal_loop,
) -> T:
    """Run *main* on a new event loop and return its result."""
    with asyncio.Runner(loop_factory=new_loop) as runner:
        return runner.run(main)


async def unless_set(event: asyncio.Event, work: Coroutine[Any, Any, T]) -> T | None:
    """Await *work* and return its result; once *event* is set, cancel *work* and return None."""
    working = asyncio.create_task(work)
    waiting = asyncio.create_task(event.wait())
    try:
        await asyncio.wait((working, waiting), return_when=asyncio.FIRST_COMPLETED)
        return working.result() if working.done() else None
    finally:
        working.cancel()
        waiting.cancel()
        await asyncio.gather(working, waiting, return_exceptions=True)


_PYTHONS_THRESHOLDS = (700, 2_000)  # Before Python 3.13, and since.
WORKER_THRESHOLD = 10_000


def collect_less_often() -> None:
    """Tune garbage collection in a worker's process, once the handlers are imported.

    The runs that start together create thousands of objects, which they soon free again. A
    threshold that the application has set is kept.
    """
    gc.collect()
    gc.freeze()  # The imported objects are never freed.
    if gc.get_threshold()[0] in _PYTHONS_THRESHOLDS:
        gc.set_threshold(WORKER_THRESHOLD)


TIDY_SECONDS = 0.1  # The usual interval between two collections.
BUSY_TIDY_SECONDS = 0.025  # The interval while there are many new objects.
YOUNG_MANY = 10_000  # With at least this many new objects, the shorter interval applies.
YOUNG_MIN = 1_000  # With fewer new objects than this, the collection is skipped.
# With fewer than `YOUNG_MANY` new objects, collect only once in this many intervals.
POLLS_MAX = 10
# This many new objects at once come from a large body. They are usually freed with their
# request, so the collection waits for up to this many intervals.
YOUNG_HUGE = 100_000
HUGE_POLLS_MAX = 100
OLD_MAX = 10_000  # If more objects than this survive, they are frozen, which takes about 20 ms.


class Tidier:
    """Replaces automatic garbage collection. Call `poll` at intervals of `self.seconds`."""

    def __init__(self) -> None:
        self.seconds = TIDY_SECONDS
        self._old = 0  # About how many objects have survived a collection, and are not frozen.
        self._polls = 0  # How many polls in a row have found enough new objects to collect.
        gc.disable()
        gc.collect()
        gc.freeze()

    def poll(self) -> None:
        """Collect the new objects, and freeze the survivors once there are more than `OLD_MAX`."""
        young = gc.get_count()[0]  # Objects created since the last collection, minus freed ones.
        self.seconds = TIDY_SECONDS if young < YOUNG_MANY else BUSY_TIDY_SECONDS
        if young < YOUNG_MIN:
            self._polls = 0
            return
        self._polls += 1
        if young < YOUNG_MANY and self._polls < POLLS_MAX:
            return  # Wait for more objects, so that a busy node visits each object only once.
        if young >= YOUNG_HUGE and self._polls < HUGE_POLLS_MAX:
            return
        self._polls = 0
        # If objects may be frozen now, run a full collection first, so that reference cycles among
        # the survivors of earlier collections are freed too.
        is_full = self._old + young > OLD_MAX
        self._old += young - gc.collect(2 if is_full else 0)
        if self._old > OLD_MAX:
            gc.freeze()
            self._old = 0


@contextmanager
def tidied() -> Iterator[None]:
    """Inside the `with` block, collect garbage from a timer on the running event loop."""
    tidier = Tidier()
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def poll() -> None:
        nonlocal timer
        try:
            tidier.poll()
        finally:
            timer = loop.call_later(tidier.seconds, poll)

    timer = loop.call_later(tidier.seconds, poll)
    try:
        yield
    finally:
        timer.cancel()
        gc.unfreeze()
        gc.enable()
