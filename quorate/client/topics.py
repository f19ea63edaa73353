"""The client's methods for topics."""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.calls import Calls
from quorate.client.errors import MessagesMissed
from quorate.conversion.sizes import check_size

if TYPE_CHECKING:
    from quorate.client.portal import Portal
    from quorate.client.sendable import Sendable

WAIT_SECONDS = 20.0


class Message(NamedTuple):
    """A message that was published to a topic."""

    topic: str
    data: Any


class Subscription:
    """An endless async iterator of messages, for one reader. It need not be closed."""

    def __init__(self, calls: Calls, prefix: str, on_gap: Callable[[], object] | None) -> None:
        self._calls = calls
        self._on_gap = on_gap
        self._query = {"prefix": prefix} if prefix else {}
        self._unread: deque[Message] = deque()
        self._has_gap = False  # Whether `on_gap` is due. It runs before the next message is read.
        self._gap_callback: asyncio.Future[object] | None = None  # A running async `on_gap`.

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Message:
        while not self._unread or self._has_gap or self._gap_callback is not None:
            if self._has_gap:
                self._start_on_gap()
            elif self._gap_callback is None:
                await self._fetch()
            else:
                await self._await_on_gap(self._gap_callback)
        return self._unread.popleft()

    def _start_on_gap(self) -> None:
        if inspect.isawaitable(callback := self._call_on_gap()):
            self._gap_callback = asyncio.ensure_future(callback)

    async def _await_on_gap(self, callback: asyncio.Future[object]) -> None:
        """Wait for `on_gap`. A reader's timeout must not cancel it, or it might never finish."""
        await asyncio.wait([callback])
        self._gap_callback = None
        self._has_gap = callback.cancelled()  # Then the gap is not handled yet.
        callback.result()  # Raises the callback's error.

    def _next_through(self, portal: Portal) -> Message:
        """`__anext__` for `BlockingClient`. A plain `on_gap` runs on the reader's thread."""
        while not self._unread or self._has_gap:
            if self._has_gap:
                portal.finish(self._call_on_gap())
            else:
                portal.run(self._fetch())
        return self._unread.popleft()

    async def _fetch(self, wait: float = WAIT_SECONDS) -> None:
        page = await self._calls.call("subscribe", self._query, wait=wait)
        self._query["cursor"] = page["next"]
        self._has_gap |= page["gap"]
        self._unread.extend(Message(item["topic"], item["data"]) for item in page["messages"])

    def _call_on_gap(self) -> object:
        """Mark the gap as handled, and call `on_gap`. The result may have to be awaited."""
        self._has_gap = False
        if self._on_gap is None:
            raise MessagesMissed(
                "messages may be missing here, for example because a node has started. Pass"
                " `on_gap` to `subscribe`: a function that reloads what the messages report, or"
                " `lambda: None` if you can do without them"
            )
        return self._on_gap()


class Topics(Calls):
    """Operations on topics."""

    async def publish(self, topic: str, data: Sendable = None) -> None:
        """Send *data* to the present subscribers of *topic*, at most once.

        Args:
            topic: the topic's name.
            data: the message.

        Raises:
            OutcomeUnknown: the response was lost. The client does not repeat a message.
        """
        check_size(data, PAYLOAD_BYTES_MAX, "the data of the message")
        await self.call("publish", {"name": topic, "data": data})

    async def subscribe(
        self, prefix: str = "", *, on_gap: Callable[[], object] | None = None
    ) -> Subscription:
        """Return the messages that are published from now on, each with its `topic` and `data`.

        Args:
            prefix: only the topics that begin with this text.
            on_gap: called where messages may be missing: the reader was too slow, it has moved to
                another node, or a link between nodes has failed or is back. It may be async.

        Raises:
            NoQuorum: no node has answered for `patience_seconds`. Reading can raise it too.
            MessagesMissed: while you read, in place of a call of *on_gap*. You may then read on.

        Examples:
            ```python
            messages = await client.subscribe("prices.")
            await client.publish("prices.gold", 42)
            topic, data = await anext(messages)
            ```
        """
        subscription = Subscription(self, prefix, on_gap)
        await subscription._fetch(wait=0)
        return subscription
