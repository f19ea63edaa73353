"""Read request bodies, with limits on their size, their duration and their total memory.

The same limits apply to WebSocket messages, but a violation closes the WebSocket instead of causing
an error response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

from aiohttp import web

from quorate.base.values.constants import LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.gateway.schema.problems import Problem, too_large
from quorate.gateway.server.expectations import ask_for_body
from quorate.protocol.wire.offload import INLINE_BYTES_MAX

B = TypeVar("B", bytes, bytearray)

BODY_BYTES_MAX = 16 << 20
HEAD_BYTES = PAYLOAD_BYTES_MAX  # A longer body may have a large value, and is read as a stream.
STREAMED_BYTES_MAX = 4 * LARGE_BYTES_MAX  # This allows for whitespace and escapes.
BODY_SILENCE_SECONDS = 30.0
BODY_SECONDS_MAX = 300.0  # Limits how long a slow body holds memory.
# Time between two pongs while a large message arrives on a WebSocket. The client's ping waits
# behind the message, so without these pongs the client would close the connection.
PONG_SECONDS = 2.0
# The limit for the total size of all large bodies. Small bodies are exempt, so they are accepted
# even when the limit is reached.
HELD_BYTES_MAX = 128 << 20
_CLOSE = {"Connection": "close"}  # For errors after which the rest of the body is not read.


class Bodies:
    """The memory of all large bodies that are being read or processed."""

    def __init__(self) -> None:
        self.bytes_held = 0

    def hold(self, size: int) -> None:
        """Add *size* bytes to the memory in use. *size* may be negative.

        Raises:
            Problem: `overloaded`, the sum is over the limit.
        """
        self.bytes_held += size
        if size > 0 and self.bytes_held > HELD_BYTES_MAX:
            held = f"large request bodies take more than the limit of {HELD_BYTES_MAX >> 20} MiB"
            raise Problem("overloaded", f"{held}: retry later", headers=_CLOSE)

    @contextmanager
    def reading(self, request: web.Request) -> Iterator[Reader]:
        """Count the body of *request* until the context ends."""
        reader = Reader(self, request)
        try:
            yield reader
        finally:
            self.bytes_held -= reader.bytes_held


class Reader:
    """Reads the body of one request, within the limits on size, time and memory."""

    def __init__(self, bodies: Bodies, request: web.Request) -> None:
        self._bodies = bodies
        self._request = request
        self._seconds_left = BODY_SECONDS_MAX
        self.bytes_held = 0

    async def content(self) -> bytes:
        """The whole body.

        Raises:
            Problem: `too_large`, `request_timeout`, or `overloaded` because of other bodies.
        """
        return await self._read(BODY_BYTES_MAX, bytes_max=BODY_BYTES_MAX)

    async def head(self) -> bytes:
        """Like `content`, for a body with a large value. Beyond `HEAD_BYTES`, go on with `more`."""
        return await self._read(HEAD_BYTES, bytes_max=STREAMED_BYTES_MAX)

    async def more(self) -> bytes:
        """The next part, or no bytes at the end. Only the time spent here counts for the limit."""
        clock = asyncio.get_running_loop().time
        began = clock()
        try:
            async with asyncio.timeout(min(BODY_SILENCE_SECONDS, self._seconds_left)):
                part = await self._request.content.readany()
        except TimeoutError:
            if self._seconds_left < BODY_SILENCE_SECONDS:
                raise _too_slow() from None
            silence = f"no part of the body arrived for {BODY_SILENCE_SECONDS:g} seconds"
            raise _timeout(silence) from None
        self._seconds_left -= clock() - began
        if self._request.content.total_bytes > STREAMED_BYTES_MAX:
            raise too_large(STREAMED_BYTES_MAX)
        return part

    async def _read(self, enough_bytes: int, *, bytes_max: int) -> bytes:
        if (self._request.content_length or 0) > bytes_max:
            raise too_large(bytes_max)
        if self._request.content.is_eof():  # Small bodies arrive with the headers.
            return self._count_memory(self._request.content.read_nowait())
        ask_for_body(self._request)
        content = bytearray()
        while len(content) <= enough_bytes and (part := await self.more()):
            content += part
            self._count_memory(content)
        return bytes(content)

    def _count_memory(self, content: B) -> B:
        """Return *content*, the part received so far. If it is large, count its memory first."""
        size = len(content)
        if size <= INLINE_BYTES_MAX:
            return content
        if size > BODY_BYTES_MAX:
            raise too_large(BODY_BYTES_MAX)
        more = size - self.bytes_held
        self.bytes_held = size
        self._bodies.hold(more)
        return content


class Arriving:
    """Counts the data that has arrived on one WebSocket and is not processed yet."""

    def __init__(self, bodies: Bodies) -> None:
        self._bodies = bodies
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._pong_at = 0.0  # When the next pong is due while a large message is arriving.
        self.size = 0  # Bytes, including small messages.
        self.bytes_held = 0
        # This future completes when the data exceeds the memory or time limit. Its result is the
        # `overloaded` or `request_timeout` error.
        self.refused: asyncio.Future[Problem] = self._loop.create_future()

    def add(self, size: int) -> bool:
        """Add *size* bytes that have arrived. Returns whether to send the client a pong."""
        self.size += size
        if self.size <= INLINE_BYTES_MAX:
            return False
        self._hold(self.size)
        now = self._loop.time()
        if self._timer is None:
            self._timer = self._loop.call_later(BODY_SECONDS_MAX, self._refuse, _too_slow())
            self._pong_at = now + PONG_SECONDS
        if now < self._pong_at or self.refused.done():
            return False
        self._pong_at = now + PONG_SECONDS
        return True

    def subtract(self, size: int) -> None:
        """Subtract *size* bytes.

        The count never goes below zero: *size* may include bytes of control frames that were
        already subtracted.
        """
        self.size = max(0, self.size - size)
        if self.bytes_held:
            self._hold(self.size if self.size > INLINE_BYTES_MAX else 0)

    def mark_processed(self, size: int) -> None:
        """Subtract *size* bytes that were processed.

        The time limit starts again for the data that is still unprocessed.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.subtract(size)

    def end(self) -> None:
        """Subtract everything, because the connection has ended."""
        self.mark_processed(self.size)
        self.refused.cancel()

    def _hold(self, size: int) -> None:
        more = size - self.bytes_held
        self.bytes_held = size
        try:
            self._bodies.hold(more)
        except Problem as problem:
            self._refuse(problem)

    def _refuse(self, problem: Problem) -> None:
        if not self.refused.done():
            self.refused.set_result(problem)


bodies = Bodies()  # The memory limit applies to all servers in this process together.


def _too_slow() -> Problem:
    return _timeout(f"the body did not arrive within {BODY_SECONDS_MAX:g} seconds")


def _timeout(detail: str) -> Problem:
    return Problem("request_timeout", detail, headers=_CLOSE)
