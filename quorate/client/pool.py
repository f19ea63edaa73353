"""The connections of a client to the nodes. `failover.py` decides which node gets a call."""

from __future__ import annotations

import asyncio
from contextvars import Context
from functools import partial

from quorate.client import silence
from quorate.client.connection import Connection, Unreachable
from quorate.client.credentials import Credentials
from quorate.client.known_cluster import known_cluster
from quorate.client.repeatable_calls import is_repeatable
from quorate.client.rotation import Rotation
from quorate.protocol.wire.frames import PushFrame

_Key = tuple[str, int]  # A node's URL, and a lane.


class Connections:
    """The connections to each node, opened by their first call and reopened when needed.

    They are numbered by their *lane*. Only a client with many long polls uses more than lane 0.
    """

    def __init__(self, nodes: Rotation[str], credentials: Credentials) -> None:
        self._nodes = nodes
        self.cluster = known_cluster(nodes)
        # Opens a connection that is not part of the pool.
        self.connect = partial(Connection.open, credentials=credentials, cluster=self.cluster)
        # The latest attempt to open each connection. It may be in progress, or have failed.
        self._opened: dict[_Key, asyncio.Task[Connection]] = {}
        # The established connections: the results of the asyncio tasks in `_opened`.
        self._ready: dict[_Key, Connection] = {}
        # Connections to stopping or frozen nodes get no new calls, but still receive responses.
        self.leaving: set[Connection] = set()
        self._closing: set[asyncio.Task[None]] = set()

    async def close(self) -> None:
        """Close all connections. A later call opens new ones."""
        opened, self._opened = self._opened, {}
        self._ready.clear()
        pending = [opening for opening in opened.values() if not opening.done()]
        for opening in pending:
            opening.cancel()
        await asyncio.gather(*pending, return_exceptions=True)
        open_ = [opening.result() for opening in opened.values() if not _has_ended(opening)]
        for connection in (*open_, *self.leaving):
            self.close_soon(connection)
        self.leaving.clear()
        await asyncio.gather(*self._closing, return_exceptions=True)

    def retire(self) -> None:
        """Close each connection once its calls are answered. A later call opens a new one."""
        for key, opening in list(self._opened.items()):
            if opening.done() and not _has_ended(opening):
                self._retire(key)

    def get(self, url: str, lane: int = 0) -> Connection | None:
        """The open connection to a node, or None."""
        connection = self._ready.get((url, lane))
        if connection is None or connection.closed.is_set() or connection.is_stale:
            return None
        return connection

    async def open(self, url: str, lane: int) -> Connection:
        """Return the open connection, or open one. Concurrent callers share the same attempt."""
        opening = self._opened.get((url, lane))
        if opening and opening.done() and not _has_ended(opening) and opening.result().is_stale:
            self._retire((url, lane))
            opening = None
        if opening is None or _has_ended(opening):
            # The connection outlives this call, so it does not belong to the call's trace.
            opening = asyncio.create_task(self._open(url, lane), context=Context())
            # `_has_ended` retrieves the task's exception, if any. Otherwise asyncio might log that
            # the exception was never retrieved.
            opening.add_done_callback(_has_ended)
            self._opened[url, lane] = opening
        if not opening.done():
            # Cancelling one caller must not stop the others. From Python 3.14 on, `shield` would
            # log a failure that comes after the cancellation.
            await asyncio.wait([opening])
        return opening.result()

    async def _open(self, url: str, lane: int) -> Connection:
        has_others = len(self._nodes) > 1
        find_other = partial(silence.first_reachable, {*self._nodes} - {url}, self.connect)
        try:
            async with silence.unless_frozen(find_other):
                connection = self._ready[url, lane] = await self.connect(
                    url,
                    on_pushed=lambda pushed: self._on_pushed(url, lane, pushed),
                    watches_leader=has_others,
                )
        except TimeoutError:
            raise Unreachable(url, silence.REASON) from None
        if connection.has_other_addresses:
            find_other = partial(self._find_other_address, connection)
        if has_others or connection.has_other_addresses:
            connection.run_in_background(self._leave_if_frozen(connection, lane, find_other))
        return connection

    async def _find_other_address(self, connection: Connection) -> str | None:
        """Mark the connection's address as failed, and probe all URLs, including its own."""
        connection.avoid_address()
        return await silence.first_reachable(self._nodes, self.connect)

    def leave_address(self, connection: Connection, lane: int) -> None:
        """After a failed call, let the next one go to another address of the same URL, if any."""
        connection.avoid_address()
        if connection.has_other_addresses and self.get(connection.url, lane) is connection:
            self._retire((connection.url, lane))

    async def _leave_if_frozen(
        self, connection: Connection, lane: int, find_other: silence.FindOther
    ) -> None:
        """Fail over if the node freezes. Unrepeatable calls keep waiting, as it may still reply."""
        other = await silence.until_frozen(connection, find_other)
        if self._nodes.first == connection.url:
            self._nodes.prefer(other)
        connection.time_out(is_repeatable, silence.REASON)
        if self.get(connection.url, lane) is connection:
            self._retire((connection.url, lane))

    def _on_pushed(self, url: str, lane: int, pushed: PushFrame) -> None:
        opening = self._opened.get((url, lane))
        if pushed.kind != "leaving" or opening is None or not opening.done():
            # A connection that is still opening can ignore the notice, because the stopping node
            # will refuse its first call anyway.
            return
        opening.result().avoid_address()
        self._retire((url, lane))
        self._nodes.avoid(url)

    def _retire(self, key: _Key) -> None:
        self._ready.pop(key, None)
        self.phase_out(self._opened.pop(key).result())

    def phase_out(self, connection: Connection) -> None:
        """Close a connection that gets no more calls, once its calls are answered."""
        self.leaving.add(connection)
        self.close_idle()

    def close_idle(self) -> None:
        """Close the connections that get no more calls, if all their calls are answered.

        A stopping node waits for its clients to close their connections.
        """
        idle = [other for other in self.leaving if other.is_idle or other.closed.is_set()]
        for connection in idle:
            self.leaving.discard(connection)
            self.close_soon(connection)

    def give_up(self, connection: Connection) -> None:
        """Close the connections to a node that hangs, and let calls go to another node."""
        self._nodes.avoid(connection.url)
        self.close_soon(connection)
        for (url, lane), other in self._ready.items():
            if lane > 0 and url == connection.url:  # *connection* is the one of lane 0.
                self.close_soon(other)

    def close_soon(self, connection: Connection) -> None:
        """Close a connection in the background. Its open calls get no replies."""
        closing = connection.start_closing()
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)


def _has_ended(opening: asyncio.Task[Connection]) -> bool:
    """Whether the attempt has failed, or its connection has closed since."""
    if not opening.done():
        return False
    return opening.cancelled() or bool(opening.exception()) or opening.result().closed.is_set()
