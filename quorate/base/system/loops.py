"""Event loops, and waits for their results, on each system.

Windows has no uvloop. Its default loop cannot `add_reader`, and stops listening if a client leaves
at the wrong moment (CPython issue 93821). So our own code runs on a selector loop there.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import importlib.util
import select
import selectors
import socket
import sys
from collections.abc import Callable, Collection
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")

HAS_UVLOOP = importlib.util.find_spec("uvloop") is not None
_CHUNK_BYTES = 64 * 1024


def keep_reading(link: socket.socket, on_chunk: Callable[[bytes], None]) -> Callable[[], object]:
    """Pass on what a non-blocking socket receives, and b"" at its end, on any running loop.

    Returns a function that stops this. Call it before the socket is closed.
    """
    loop = asyncio.get_running_loop()

    def read() -> None:
        try:
            chunk = link.recv(_CHUNK_BYTES)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        on_chunk(chunk)

    async def read_all() -> None:
        with contextlib.suppress(OSError):
            while chunk := await loop.sock_recv(link, _CHUNK_BYTES):
                on_chunk(chunk)
        on_chunk(b"")

    try:
        loop.add_reader(link.fileno(), read)
    except NotImplementedError:  # The default loop of Windows.
        return loop.create_task(read_all()).cancel
    return lambda: loop.remove_reader(link.fileno())


if sys.platform != "win32":

    def new_selector() -> selectors.BaseSelector:
        """A selector for any number of sockets."""
        return selectors.DefaultSelector()

    def new_internal_loop() -> asyncio.AbstractEventLoop:
        """The fastest loop for Quorate's code, which must not start subprocesses with asyncio."""
        library = importlib.import_module("uvloop") if HAS_UVLOOP else asyncio
        loop: asyncio.AbstractEventLoop = library.new_event_loop()
        return loop

    def new_users_loop() -> asyncio.AbstractEventLoop:
        """The fastest loop for the application's handlers."""
        return new_internal_loop()

    def wait_for(future: Future[T]) -> T:
        """Block until the future is done, or until Ctrl-C."""
        return future.result()

else:
    _SOCKETS_MAX = 512  # For one call of `select`.
    _CROWDED_SECONDS = 0.005  # With more sockets, they are polled at this interval.
    _CTRL_C_SECONDS = 0.1

    def new_selector() -> selectors.BaseSelector:
        return _Selector()

    def new_internal_loop() -> asyncio.AbstractEventLoop:
        return asyncio.SelectorEventLoop(new_selector())

    def new_users_loop() -> asyncio.AbstractEventLoop:
        """Subprocesses need the default loop, and psycopg the other, so the application chooses."""
        loop = asyncio.new_event_loop()
        loop.set_exception_handler(_ignore_resets)
        return loop

    def wait_for(future: Future[T]) -> T:
        while not future.done():  # Ctrl-C does not interrupt a wait for a lock.
            with contextlib.suppress(TimeoutError):
                future.exception(_CTRL_C_SECONDS)
        return future.result()

    def _ignore_resets(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The default loop logs a traceback when it closes the socket of a killed process."""
        is_reset = isinstance(context.get("exception"), ConnectionError)
        if not (is_reset and "_call_connection_lost" in context["message"]):
            loop.default_exception_handler(context)

    class _Selector(selectors.SelectSelector):
        """Takes any number of sockets, and never uses the `select` of gevent."""

        def _select(
            self, readers: Collection[int], writers: Collection[int], _: object, timeout: Any = None
        ) -> tuple[list[int], list[int], list[int]]:
            monkey = sys.modules.get("gevent.monkey")
            call = monkey.get_original("select", "select") if monkey else select.select
            count = max(len(readers), len(writers))
            if count > _SOCKETS_MAX and (timeout is None or timeout > _CROWDED_SECONDS):
                timeout = _CROWDED_SECONDS
            readable: list[int] = []
            writable: list[int] = []
            # Poll the sockets in groups. Only the last call (`start` 0) may wait, and only if no
            # earlier one has found anything.
            for start in reversed(range(0, count, _SOCKETS_MAX)):
                stop = start + _SOCKETS_MAX
                reads, writes = list(readers)[start:stop], list(writers)[start:stop]
                seconds = 0 if start or readable or writable else timeout
                can_read, can_write, failed_to_connect = call(reads, writes, writes, seconds)
                readable += can_read
                writable += can_write + failed_to_connect
            return readable, writable, []
