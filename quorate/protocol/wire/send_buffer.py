"""Buffer outgoing frames, and send those of one loop iteration in one message.

Both the client and the server use this buffer. `put` never blocks, so senders should await
`wait_writable` first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from quorate.protocol.wire.frames import MESSAGE_FRAMES_MAX, message_of

QUEUED_BYTES_MAX = 8 << 20  # Above this size, `wait_writable` blocks.
MESSAGE_BYTES_TARGET = 256 << 10  # Target size of a message; a longer frame is sent alone.
AT_ONCE_BYTES_MAX = 8 << 10  # The largest frame with which `send` may bypass the buffer.

Send = Callable[[bytes], Awaitable[None]]


class SendBuffer:
    """Packed frames that are not yet passed to the transport."""

    def __init__(self) -> None:
        self._frames: list[bytes] = []
        self.size = 0  # The size of these frames and of the message being sent.
        self._filled: asyncio.Future[None] | None = None  # What `run` awaits while it is idle.
        self._sent = asyncio.Event()
        self._send: Send | None = None

    @property
    def is_writable(self) -> bool:
        """Whether the buffer is below its limit, so that senders need not wait."""
        return self.size < QUEUED_BYTES_MAX

    def put(self, frame: bytes) -> None:
        """Send *frame* with the next message."""
        self._frames.append(frame)
        self.size += len(frame)
        filled = self._filled
        if filled is not None:
            self._filled = None
            if not filled.cancelled():
                filled.set_result(None)

    async def send(self, frame: bytes) -> None:
        """Like `put`. But if nothing else waits, a small frame leaves in this loop iteration."""
        if self.size or self._send is None or len(frame) > AT_ONCE_BYTES_MAX:
            await self.wait_writable()
            self.put(frame)
            return
        with suppress(ConnectionError, TimeoutError):  # The connection's reader then ends too.
            await self._send(message_of([frame]))

    async def wait_writable(self, bytes_max: int | None = None) -> None:
        """Wait until the buffer is below its limit, or below a lower one."""
        while self.size >= (bytes_max or QUEUED_BYTES_MAX):
            self._sent.clear()
            await self._sent.wait()

    async def flushed(self) -> None:
        """Wait until all buffered frames have been passed to the transport."""
        while self.size:
            self._sent.clear()
            await self._sent.wait()

    async def run(self, send: Send) -> None:
        """Send the frames until cancelled, or until *send* raises."""
        loop, self._send = asyncio.get_running_loop(), send
        while True:
            if not self._frames:
                self._filled = loop.create_future()
                await self._filled
            frames, size = self._take()
            await send(message_of(frames))
            self.size -= size
            self._sent.set()

    def _take(self) -> tuple[list[bytes], int]:
        """The frames of the next message, and their size."""
        frames = self._frames[:MESSAGE_FRAMES_MAX]
        size = sum(map(len, frames))
        while size > MESSAGE_BYTES_TARGET and len(frames) > 1:
            size -= len(frames.pop())
        del self._frames[: len(frames)]
        return frames, size
