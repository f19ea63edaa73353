"""Pipes that never block an event loop, on each system. Windows cannot wait for one as a socket."""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import sys
from collections.abc import Callable

_CHUNK_BYTES = 64 * 1024

if sys.platform != "win32":

    def open_selectable() -> tuple[io.RawIOBase, io.RawIOBase]:
        """Return the two ends of a new pipe. The first never blocks, and suits `add_reader`."""
        read_end, write_end = os.pipe()
        os.set_blocking(read_end, False)
        return io.FileIO(read_end, "rb"), io.FileIO(write_end, "wb")

    def set_nonblocking(descriptor: int) -> None:
        """Let reads and writes raise `OSError` instead of waiting."""
        os.set_blocking(descriptor, False)

    async def follow(descriptor: int, stream: asyncio.StreamReader) -> Callable[[], None]:
        """Take over a pipe, and feed it to *stream*. Returns a function that ends the stream."""
        transport, _ = await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(stream), os.fdopen(descriptor, "rb", buffering=0)
        )
        return transport.close

else:
    import _winapi
    import msvcrt
    import threading

    from quorate.base.system.sockets import socket_pair

    _PIPE_NOWAIT = 1

    def open_selectable() -> tuple[io.RawIOBase, io.RawIOBase]:
        read_end, write_end = socket_pair()
        with read_end, write_end:  # Each stays open until its file is closed too.
            read_end.setblocking(False)
            return read_end.makefile("rb", buffering=0), write_end.makefile("wb", buffering=0)

    def set_nonblocking(descriptor: int) -> None:
        """`os.set_blocking` does the same from Python 3.12 on."""
        _winapi.SetNamedPipeHandleState(msvcrt.get_osfhandle(descriptor), _PIPE_NOWAIT, None, None)

    async def follow(descriptor: int, stream: asyncio.StreamReader) -> Callable[[], None]:
        loop = asyncio.get_running_loop()
        is_open = True

        def feed(chunk: bytes) -> None:
            if is_open:
                stream.feed_data(chunk)

        def end() -> None:
            nonlocal is_open
            is_open = False
            stream.feed_eof()

        def read() -> None:
            # After the loop is closed, it raises RuntimeError.
            with io.FileIO(descriptor, "rb") as pipe, contextlib.suppress(RuntimeError):
                while chunk := pipe.read(_CHUNK_BYTES):
                    loop.call_soon_threadsafe(feed, chunk)
                loop.call_soon_threadsafe(end)

        threading.Thread(target=read, name="pipe", daemon=True).start()
        return end
