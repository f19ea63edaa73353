"""The newest messages of all topics on one node.

A subscriber is only a position in this buffer, so no number of slow subscribers uses more memory.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

BUFFER_BYTES_MAX = 16 << 20
OVERHEAD_BYTES = 400  # The most that a message needs besides its content, including its topic.
PAGE_BYTES = 256 << 10  # A page ends when it has reached this size.
PAGE_STEPS_MAX = 2_000  # How many messages are examined for one page.


class Message(NamedTuple):
    topic: str
    content: bytes


GAP = Message("", b"")  # Stands where messages of any topic may be missing.


class Page(NamedTuple):
    messages: list[Message]
    next: int
    follows_gap: bool  # Whether messages may be missing before these.


class MessageBuffer:
    """Numbers the messages, and forgets the oldest ones."""

    def __init__(self) -> None:
        self.size = 0
        self.end = 0  # The number of the next message.
        self._start = 0  # The number of the oldest message that is kept.
        self._messages: dict[int, Message] = {}
        # Futures by prefix length and then by prefix. Each gets the number of the waking message.
        self._waiters: dict[int, dict[str, dict[asyncio.Future[int], None]]] = {}

    def add(self, message: Message) -> None:
        """Append *message*, and wake the subscribers that wait for its topic."""
        if message == GAP:
            self.wake_all()
        for length, by_prefix in self._waiters.items():
            self._wake(by_prefix.pop(message.topic[:length], {}))
        self._messages[self.end] = message
        self.end += 1
        self.size += _size_of(message)
        while self.size > BUFFER_BYTES_MAX:
            self.size -= _size_of(self._messages.pop(self._start))
            self._start += 1

    def page(self, prefix: str, position: int) -> Page:
        """The messages from *position* on whose topics begin with *prefix*."""
        follows_gap = not self._start <= position <= self.end
        position = min(max(position, self._start), self.end)
        stop = min(self.end, position + PAGE_STEPS_MAX)
        messages: list[Message] = []
        size = 0
        while position < stop and size < PAGE_BYTES:
            message = self._messages[position]
            if message == GAP:
                if messages:
                    break  # A page can report a gap only at its start, so the next one does.
                follows_gap = True
            elif message.topic.startswith(prefix):
                messages.append(message)
                size += _size_of(message)
            position += 1
        return Page(messages, position, follows_gap)

    async def wait(self, prefix: str, position: int, seconds: float) -> int:
        """Wait until there may be a page at *position*. Returns the position to read from.

        That position skips the messages of other topics, so a flood of them does no harm.
        """
        if position != self.end:
            return position
        woken: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        by_prefix = self._waiters.setdefault(len(prefix), {})
        by_prefix.setdefault(prefix, {})[woken] = None
        try:
            await asyncio.wait([woken], timeout=seconds)
        finally:
            if not woken.done():
                del by_prefix[prefix][woken]
                if not by_prefix[prefix]:
                    del by_prefix[prefix]
        return woken.result() if woken.done() else self.end

    def wake_all(self) -> None:
        """End every `wait`."""
        waiters, self._waiters = self._waiters, {}
        for by_prefix in waiters.values():
            for futures in by_prefix.values():
                self._wake(futures)

    @property
    def waiting(self) -> int:
        """How many subscribers wait for a message."""
        tables = self._waiters.values()
        return sum(len(futures) for by_prefix in tables for futures in by_prefix.values())

    def _wake(self, waiters: dict[asyncio.Future[int], None]) -> None:
        for woken in waiters:
            woken.set_result(self.end)


def _size_of(message: Message) -> int:
    return len(message.content) + OVERHEAD_BYTES
