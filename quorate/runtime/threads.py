"""Start a real thread, create an event loop for it, and wait for its results.

All of this also works in tests that freeze the time, and in programs with gevent's monkey patching.
gevent turns Python's threads into greenlets of one real thread, which can run only one event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any, TypeVar

from quorate.base.system import loops
from quorate.base.system.clocks import monotonic_seconds
from quorate.runtime import forks

T = TypeVar("T")


class _Loop(asyncio.SelectorEventLoop):
    """An event loop that also works while a test freezes Python's clocks or the program exits."""

    async def getaddrinfo(self, *args: Any, **options: Any) -> list[Any]:
        """Resolve a host name."""
        if monkey := _monkey():  # The pool's threads would be greenlets, which never get a turn.
            return list(monkey.get_original("socket", "getaddrinfo")(*args, **options))
        if not forks.allows_threads():
            return socket.getaddrinfo(*args, **options)
        try:
            return await super().getaddrinfo(*args, **options)
        except RuntimeError:  # The program is exiting, so the thread pool accepts no more work.
            return socket.getaddrinfo(*args, **options)

    async def shutdown_default_executor(self, *args: Any, **options: Any) -> None:
        """Wait for the pool's threads, unless Python has done so because the program is exiting."""
        # The wait needs a new thread, which Python 3.12.0 to 3.12.2 refuse during the exit.
        with contextlib.suppress(RuntimeError):
            await super().shutdown_default_executor(*args, **options)

    def time(self) -> float:
        return monotonic_seconds()


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create an event loop that can run in a thread started by `start_thread`."""
    if _monkey() is not None and loops.HAS_UVLOOP:  # gevent replaces modules that asyncio uses.
        return loops.new_internal_loop()
    return _Loop(loops.new_selector())


def start_thread(work: Callable[[], None], name: str) -> Callable[[], None]:
    """Run *work* in a new thread. Returns a function that waits for its end."""
    monkey = _monkey()
    if monkey is None:
        thread = threading.Thread(target=work, name=name, daemon=True)
        thread.start()
        return thread.join

    ended: Future[None] = _new_future()

    def run() -> None:
        try:
            work()
        finally:
            ended.set_result(None)

    # The first call of `get_hub` imports gevent's modules. Call it before the thread starts,
    # because two threads that import these modules at the same time could hang.
    sys.modules["gevent"].get_hub()
    monkey.get_original("_thread", "start_new_thread")(run, ())
    return lambda: result_of(ended)


def real_popen() -> type[subprocess.Popen[bytes]]:
    """Python's own `Popen`. That of gevent works only on the main thread."""
    if _monkey() is None:
        return subprocess.Popen
    # gevent also removes what the original class needs from its module, so load it again.
    spec: Any = subprocess.__spec__
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    # gevent's `os.close` waits for an event loop of gevent, which only the main thread runs.
    vars(module)["os"] = SimpleNamespace(**vars(os) | _monkey().saved.get("os", {}))
    popen: type[subprocess.Popen[bytes]] = module.Popen
    return popen


def begin_on(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> Future[T]:
    """Start *work* on the loop of another thread. Wait for it with `result_of`."""
    if _monkey() is None:
        return asyncio.run_coroutine_threadsafe(work, loop)
    future: Future[T] = _new_future()
    chain = vars(asyncio.futures)["_chain_future"]
    loop.call_soon_threadsafe(lambda: chain(loop.create_task(work), future))
    return future


def _new_future() -> Future[Any]:
    """A future with a real lock. One of gevent may never wake a waiter on another thread."""
    future: Future[Any] = Future()
    future._condition = threading.Condition(_monkey().get_original("_thread", "RLock")())
    return future


def result_of(future: Future[T]) -> T:
    """Wait for a future of another thread. With gevent, other greenlets run meanwhile."""
    if _monkey() is not None and not future.done():
        _let_others_run(future)
    return loops.wait_for(future)


def _let_others_run(future: Future[Any]) -> None:
    gevent = sys.modules["gevent"]
    done = gevent.event.Event()
    # Without a watcher, gevent's loop might have nothing to wait for, and end with an error.
    watcher = gevent.get_hub().loop.async_()
    watcher.start(done.set)
    try:
        future.add_done_callback(lambda _future: watcher.send())
        done.wait()
    finally:
        watcher.stop()


def _monkey() -> Any:
    """The module `gevent.monkey` if it has replaced Python's threads, otherwise None."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey is not None and monkey.is_module_patched("threading") else None
