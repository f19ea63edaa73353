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
from quorate.protocol.wire.frames import Pushed


class Connections:
    """One connection to each node, opened by the first call to it and reopened when needed."""

    def __init__(self, nodes: Rotation[str], credentials: Credentials) -> None:
        self._nodes = nodes
        self.cluster = known_cluster(nodes)
        # Opens a connection that is not part of the pool.
        self.connect = partial(Connection.open, credentials=credentials, cluster=self.cluster)
        self._opened: dict[str, asyncio.Task[Connection]] = {}
        # The established connections: the results of the asyncio tasks in `_opened`.
        self._ready: dict[str, Connection] = {}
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
        for url, opening in list(self._opened.items()):
            if opening.done() and not _has_ended(opening):
                self._retire(url)

    def get(self, url: str) -> Connection | None:
        """The open connection to a node, or None."""
        connection = self._ready.get(url)
        return None if connection is None or connection.closed.is_set() else connection

    async def open(self, url: str) -> Connection:
        """Return the open connection, or open one. Concurrent callers share the same attempt."""
        opening = self._opened.get(url)
        if opening is None or _has_ended(opening):
            # The connection outlives this call, so it does not belong to the call's trace.
            opening = asyncio.create_task(self._open(url), context=Context())
            # `_has_ended` retrieves the task's exception, if any. Otherwise asyncio might log that
            # the exception was never retrieved.
            opening.add_done_callback(_has_ended)
            self._opened[url] = opening
        return await asyncio.shield(opening)  # Cancelling one caller must not stop the others.

    async def _open(self, url: str) -> Connection:
        has_others = len(self._nodes) > 1
        find_other = partial(silence.first_to_answer, {*self._nodes} - {url}, self.connect)
        try:
            async with silence.unless_frozen(find_other):
                connection = self._ready[url] = await self.connect(
                    url,
                    on_pushed=lambda pushed: self._on_pushed(url, pushed),
                    watches_leader=has_others,
                )
        except TimeoutError:
            raise Unreachable(url, silence.REASON) from None
        if has_others:
            connection.run_beside(self._leave_if_frozen(connection, find_other))
        return connection

    async def _leave_if_frozen(self, connection: Connection, find_other: silence.FindOther) -> None:
        """Calls that cannot be repeated keep waiting, because the node may still answer them."""
        other = await silence.until_frozen(connection, find_other)
        if self._nodes.first == connection.url:
            self._nodes.prefer(other)
        connection.time_out(is_repeatable, silence.REASON)
        if self.get(connection.url) is connection:
            self._retire(connection.url)

    def _on_pushed(self, url: str, pushed: Pushed) -> None:
        opening = self._opened.get(url)
        if pushed.kind != "leaving" or opening is None or not opening.done():
            # A connection that is still opening can ignore the notice, because the stopping node
            # will refuse its first call anyway.
            return
        self._retire(url)
        self._nodes.avoid(url)

    def _retire(self, url: str) -> None:
        self._ready.pop(url, None)
        self.phase_out(self._opened.pop(url).result())

    def phase_out(self, connection: Connection) -> None:
        """Close a connection that gets no more calls, once its calls are answered."""
        self.leaving.add(connection)
        self.close_idle()

    def close_idle(self) -> None:
        """Close the connections that get no more calls, if all their calls are answered.

        A stopping node waits for its clients to close their connections.
        """
        for connection in [one for one in self.leaving if one.is_idle or one.closed.is_set()]:
            self.leaving.discard(connection)
            self.close_soon(connection)

    def give_up(self, connection: Connection) -> None:
        """Close the connection to a node that hangs, and let calls go to another node."""
        self._nodes.avoid(connection.url)
        self.close_soon(connection)

    def close_soon(self, connection: Connection) -> None:
        """Close a connection in the background. Its calls lose their answers."""
        closing = connection.start_closing()
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)


def _has_ended(opening: asyncio.Task[Connection]) -> bool:
    if not opening.done():
        return False
    return opening.cancelled() or bool(opening.exception()) or opening.result().closed.is_set()
