"""Queues that exist only while somebody listens: for control, replies, events and `Broadcast`."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial

from quorate.base.errors import QuorateError
from quorate.celery.bindings import Binding
from quorate.celery.broadcasts import decode_broadcast
from quorate.celery.inbox import Inbox
from quorate.celery.link import Link
from quorate.celery.messages import Envelope
from quorate.client.topics import Subscription
from quorate.logs import Rarely

UNREAD_MAX = 10_000
RETRY_SECONDS = 1.0

log = logging.getLogger(__name__)


class Listener:
    """The subscriptions of one queue. Use it on the I/O thread.

    Replies can arrive before their queue is consumed, so it keeps messages until then.
    """

    def __init__(self, link: Link, inbox: Inbox) -> None:
        self._link = link
        self._inbox = inbox
        self._readers: dict[Binding, asyncio.Task[None]] = {}
        self._early: deque[Envelope] = deque(maxlen=UNREAD_MAX)
        self._deliver: Callable[[Envelope], None] | None = None
        self._rarely = Rarely(log)

    async def bind(self, binding: Binding) -> None:
        """Receive all matching messages that are published after this returns."""
        if binding not in self._readers:
            prefix = self._link.address.topic(binding.exchange, binding.head)
            on_gap = partial(log.info, "messages of %s may have been missed", binding.exchange)
            messages = await self._link.client.subscribe(prefix, on_gap=on_gap)
            self._readers[binding] = asyncio.create_task(self._read(binding, messages))

    async def unbind(self, binding: Binding) -> None:
        if reader := self._readers.pop(binding, None):
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    async def consume(self, deliver: Callable[[Envelope], None]) -> None:
        """Have the inbox call *deliver* with each message."""
        self._deliver = deliver
        while self._early:
            self._pass_on(self._early.popleft())

    async def close(self) -> None:
        await asyncio.gather(*map(self.unbind, list(self._readers)))

    async def _read(self, binding: Binding, messages: Subscription) -> None:
        while True:
            try:
                message = await anext(messages)
                if message.data is None:
                    continue  # A publisher has sent it only to check its permissions.
                envelope = await decode_broadcast(self._link, message.data)
            except QuorateError as error:
                self._rarely.warn(f"cannot listen to {binding.exchange}", error)
                await asyncio.sleep(RETRY_SECONDS)
            except ValueError as error:
                self._rarely.warn(f"ignoring a message of {binding.exchange}", error)
            else:
                if binding == self._first_matching(binding.exchange, envelope.routing_key):
                    self._pass_on(envelope)

    def _first_matching(self, exchange: str, key: str) -> Binding | None:
        """A queue gets one copy, however many of its bindings match."""
        return next((b for b in self._readers if b.exchange == exchange and b.matches(key)), None)

    def _pass_on(self, envelope: Envelope) -> None:
        if self._deliver is None:
            self._early.append(envelope)
        elif len(self._inbox.urgent) < UNREAD_MAX:
            self._inbox.put_urgent(partial(self._deliver, envelope))
        else:
            self._rarely.warn("dropping messages", f"{UNREAD_MAX:,} are unread")
