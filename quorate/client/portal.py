"""An event loop in a background thread, on which other threads run coroutines.

The thread starts with the first coroutine. A forked process does not inherit the thread, so it
starts a new one. While threads are not allowed (`forks.py`), the caller runs the loop itself.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import CancelledError, Future
from functools import partial
from typing import Any, TypeVar

from quorate.runtime import forks
from quorate.runtime.threads import begin_on, new_event_loop, result_of, start_thread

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
        self._join: Callable[[], None] | None = None  # Waits for the thread. None: there is none.

    def loop_elsewhere(self) -> asyncio.AbstractEventLoop | None:
        """The loop, if it runs on its own thread, and the calling thread runs none."""
        forks.notice()
        is_elsewhere = self._join and not self._is_closed and asyncio._get_running_loop() is None
        return self._loop if is_elsewhere else None

    def start(self) -> Callable[[], None]:
        """Keep the loop running between calls. Returns a function that waits for its end."""
        forks.notice()
        with self._lock:
            self._loop = self._loop or new_event_loop()
            self._join = self._join or start_thread(partial(_serve, self._loop), self._name)
            return self._join

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run *work* on the loop, wait for it, and return its result or raise its exception.

        Raises:
            RuntimeError: the loop cannot finish *work*, so waiting for it would never end.
        """
        forks.notice()
        with self._lock:
            if reason := self._why_unusable():
                work.close()
                raise RuntimeError(reason)
            self._loop = self._loop or new_event_loop()
            if self._join is None:
                if not forks.allows_threads() and asyncio._get_running_loop() is None:
                    return self._loop.run_until_complete(work)
                self.start()
            future = begin_on(self._loop, work)
        try:
            return result_of(future)
        except CancelledError:  # The loop may have stopped.
            if reason := self._why_unusable():
                raise RuntimeError(reason) from None
            raise
        finally:
            # Has an effect only if the wait was interrupted, for example by Ctrl-C.
            future.cancel()

    def finish(self, returned: object) -> None:
        """If a caller's callback has *returned* an awaitable, run that on the loop."""
        if inspect.isawaitable(returned):
            self.run(_awaited(returned))

    def begin(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Start *work* on the loop of a portal that is never closed, and do not wait for it."""
        self.start()
        assert self._loop is not None
        return begin_on(self._loop, work)

    def clean_up(self, work: Coroutine[Any, Any, None]) -> None:
        """Like `run`, but safe in a finalizer on any thread. After `close`, it does nothing."""
        if self._is_closed:
            work.close()
        elif self._is_on_loop():
            self.begin(work)
        else:
            self.run(work)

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
        forks.notice()
        with self._lock:
            if self._is_closed or self._loop is None:
                self._is_closed = True
                cleanup.close()
                return
            self._is_closed = True
            begin_on(self._loop, _shut_down(self._loop, cleanup))
        if not self._is_on_loop():
            join = self.start()  # If callers have run the loop so far, the shutdown needs a thread.
            join()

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


async def _awaited(work: Awaitable[T]) -> T:
    return await work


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


_portals: weakref.WeakSet[Portal] = weakref.WeakSet()


@forks.in_child
def _begin_in_fork() -> None:
    for portal in _portals:
        portal._begin()
