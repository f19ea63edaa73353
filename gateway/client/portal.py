"""An event loop in a background thread, on which other threads run coroutines.

The thread starts with the first coroutine. A forked process does not inherit the thread, so it
starts a new one.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from concurrent.futures import CancelledError
from functools import partial
from typing import Any, TypeVar

from quorate.gateway.threads import new_event_loop, result_of, start_thread

T = TypeVar("T")


class Portal:
    """Runs coroutines for any number of threads at once, until `close`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._is_closed = False
        self._begin()
        _portals.add(self)

    def _begin(self) -> None:
        """Reset the portal to a state without a thread. This is also needed after a fork."""
        # Work scheduled under this lock runs before the loop stops, so no caller waits forever. The
        # lock is reentrant, because the garbage collector may close a client at any time, on any
        # thread.
        self._lock = threading.RLock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._join: Callable[[], None] = _nothing_to_join

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run *work* on the loop, wait for it, and return its result or raise its exception.

        Raises:
            RuntimeError: the loop cannot finish *work*, so waiting for it would never end.
        """
        with self._lock:
            if reason := self._why_unusable():
                work.close()
                raise RuntimeError(reason)
            if self._loop is None:
                self._loop = new_event_loop()
                self._join = start_thread(partial(_serve, self._loop), self._name)
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return result_of(future)
        except CancelledError:  # The loop may have stopped.
            if reason := self._why_unusable():
                raise RuntimeError(reason) from None
            raise
        finally:
            # Has an effect only if the wait was interrupted, for example by Ctrl-C.
            future.cancel()

    def iterate(self, items: AsyncGenerator[T, None]) -> Iterator[T]:
        """Iterate over *items*; the loop produces each one when the caller requests it."""
        try:
            while True:
                try:
                    item = self.run(_next(items))
                except StopAsyncIteration:
                    return
                yield item
        finally:
            # If the loop has stopped, it has already closed *items*.
            if self._why_unusable() is None:
                self.run(items.aclose())

    def close(self, cleanup: Coroutine[Any, Any, None]) -> None:
        """Run *cleanup*, cancel everything else, and stop the loop and its thread."""
        with self._lock:
            if self._is_closed or self._loop is None:
                self._is_closed = True
                cleanup.close()
                return
            self._is_closed = True
            asyncio.run_coroutine_threadsafe(_shut_down(self._loop, cleanup), self._loop)
        if not self._is_on_loop():
            self._join()

    def _why_unusable(self) -> str | None:
        if self._is_closed:
            return "the client is closed"
        if self._is_on_loop():
            return "a blocking call cannot be made from the client's own thread"
        return None

    def _is_on_loop(self) -> bool:
        try:
            return asyncio.get_running_loop() is self._loop
        except RuntimeError:
            return False


async def _next(items: AsyncGenerator[T, None]) -> T:
    return await anext(items)


async def _shut_down(loop: asyncio.AbstractEventLoop, cleanup: Coroutine[Any, Any, None]) -> None:
    try:
        await cleanup
    finally:
        loop.stop()


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.get_loop().run_forever()


def _nothing_to_join() -> None:
    """Do nothing: no thread was started."""


_portals: weakref.WeakSet[Portal] = weakref.WeakSet()


def _begin_in_fork() -> None:
    for portal in _portals:
        portal._begin()


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_begin_in_fork)
