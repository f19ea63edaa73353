"""A worker's connection to any node, with failover to another one.

This module knows nothing of tasks and leases: it sends calls, delivers responses, and reports each
new connection.
"""

from __future__ import annotations

import asyncio
import logging
import math
import zlib
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Protocol

from quorate.base.errors import QuorateError
from quorate.client.connection import Connection, Reply, Unreachable
from quorate.client.credentials import Credentials
from quorate.client.known_cluster import known_cluster
from quorate.client.leader_search import (
    UNAWARE_SECONDS,
    LeaderSearch,
    changed,
    is_unaware,
    leads,
    watches,
)
from quorate.client.rotation import Rotation
from quorate.client.urls import without_password
from quorate.logs import Rarely
from quorate.protocol.wire.frames import EXPIRING, PushFrame
from quorate.worker.session.actions import Ask, Object, OnReply
from quorate.worker.session.held_leases import FAILURES_MAX

PAUSE_SECONDS = 0.5  # Each node is tried at most once in this time, to avoid a busy loop.
MOVE_SECONDS = 0.5  # Workers move to a new leader after one to three times this, not all at once.
_NOT_SERIALIZABLE = 422
_FAILED = 500
_NO_REPLY = 503

log = logging.getLogger(__name__)


class ConnectionListener(Protocol):
    """Receives what happens on the connection."""

    def on_open(self, url: str) -> None:
        """A connection to the node at *url* was opened."""

    def on_closed(self) -> None:
        """The connection was closed. `WorkerConnection` opens another one."""

    def on_pushed(self, pushed: PushFrame) -> None:
        """The node pushed a message."""

    def on_reply(self, ask: Ask, status: int, value: Mapping[str, Any]) -> None:
        """A call has ended. Status 503 means no response, and 422 an unserializable body."""


class WorkerConnection:
    """Keeps one connection open.

    To spread the workers over the nodes, a hash of the worker's name selects the first node to try.
    From there, the worker moves to the leader if it can (`leader_search.py`).
    """

    def __init__(
        self,
        urls: Sequence[str],
        *,
        name: str,
        listener: ConnectionListener,
        credentials: Credentials | None = None,
    ) -> None:
        first = zlib.crc32(name.encode()) % len(urls)
        self._nodes = Rotation((*urls[first:], *urls[:first]))
        self._listener = listener
        self._open = partial(
            Connection.open,
            credentials=credentials,
            cluster=known_cluster(urls),
            watches_leader=len(urls) > 1,
        )
        self._search = LeaderSearch(urls, self._open)
        share = zlib.crc32(name.encode()) % 100 / 100  # From 0 to 1, and fixed for each name.
        self._move_seconds = MOVE_SECONDS * (1 + 2 * share)
        self._connection: Connection | None = None
        self._leaving = asyncio.Event()
        self._postponed: dict[RepeatedCall, None] = {}  # They wait for the next connection.
        self._closing: set[asyncio.Task[None]] = set()
        self._rarely = Rarely(log)

    @property
    def url(self) -> str:
        """The URL of the connected node, or of the next one to try."""
        return self._nodes.first if self._connection is None else self._connection.url

    @property
    def seconds_since_part(self) -> float:
        """How long ago a part of a large message arrived on the present connection."""
        if self._connection is None:
            return math.inf
        return asyncio.get_running_loop().time() - self._connection.transfers.moved_at

    async def run(self) -> None:
        """Stay connected until cancelled."""
        clock = asyncio.get_running_loop()
        try:
            while True:
                next_round_at = clock.time() + PAUSE_SECONDS
                for _ in self._nodes:
                    await self._connect_once()
                    self._nodes.avoid(self.url)
                await asyncio.sleep(next_round_at - clock.time())
        finally:
            await asyncio.gather(*self._closing)

    def ask(self, ask: Ask) -> None:
        """Send a call, after its delay if it has one."""
        connection = self._connection
        if connection is None:
            return  # The session repeats the call on the next connection.
        if ask.after_seconds:
            asyncio.get_running_loop().call_later(ask.after_seconds, self._ask, connection, ask)
        else:
            self._ask(connection, ask)

    def call(self, name: str, body: Object, extras: Object, on_reply: OnReply) -> RepeatedCall:
        """Make a call that is safe to repeat, on one node after another until it is served."""
        call = RepeatedCall(self, (name, body, extras), on_reply)
        call.send()
        return call

    def leave(self, url: str, why: str) -> None:
        """Switch to another node if the current one is at *url*."""
        if self._connection is not None and self._connection.url == url:
            if why != EXPIRING:  # That happens with each signed token.
                self._rarely.warn(f"switching from {without_password(url)} to another node", why)
            self._leaving.set()

    async def _connect_once(self) -> None:
        """Connect to the next node, and use it or its leader until the node fails."""
        try:
            home = await self._open(self.url)
        except Unreachable as error:
            self._rarely.warn("trying another node", error)
            return
        # The *home* node is the one that the worker came to. `_prepare_move` fills `spare` with
        # the connections [leader, home] if the worker can move, so that a cancel cannot leak them.
        spare: list[Connection] = []
        try:
            while True:
                await self._use(home, partial(self._prepare_move, home, spare))
                if len(spare) < 2:  # The home node has failed before a move was ready.
                    return
                leader, home = spare.pop(0), spare[0]
                await self._use(leader, partial(_until_replaced, leader, home))
                if home.leadership is None:
                    return
                spare.clear()  # Go back to the home node. `_use` closes that connection.
        finally:
            for connection in spare:
                self._close_soon(connection)

    async def _prepare_move(self, home: Connection, spare: list[Connection]) -> None:
        """Add a connection to the leader to *spare*, and a new one to the home node.

        The present one cannot be kept, because the node pushes tasks on it until it is closed.
        If the worker must leave its home node, *spare* has only a *witness*: a connection to
        another node, which has shown that the home node is no longer the leader.
        """
        clock = asyncio.get_running_loop()
        while True:
            due_at = self._search.due_at(home)
            if due_at is None or due_at > clock.time():
                seconds = None if due_at is None else due_at - clock.time()
                await asyncio.wait((changed(home),), timeout=seconds)
                continue
            await asyncio.sleep(self._move_seconds)
            if self._search.due_at(home) is not None and (found := await self._search.run(home)):
                spare.append(found)
                if not watches(found, home):
                    await self._search.connect(home.url, spare)
                    if len(spare) == 2 and leads(*spare):
                        return
                elif await _misses_its_successor(home, found):
                    self.leave(home.url, "it has not noticed the new leader")
                    return
                while spare:
                    self._close_soon(spare.pop())

    async def _use(
        self, connection: Connection, until: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        """Work over *connection* until either side ends it, or *until* returns."""
        self._leaving.clear()
        self._connection = connection
        connection.on_pushed = self._listener.on_pushed
        waits = (connection.closed.wait, self._leaving.wait, until)
        ends = [asyncio.create_task(wait()) for wait in waits]
        try:
            self._listener.on_open(connection.url)
            postponed, self._postponed = self._postponed, {}
            for call in postponed:
                call.send()
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            if connection.closed.is_set() or self._leaving.is_set():
                connection.avoid_address()
            if connection.closed.is_set():
                node = without_password(connection.url)
                self._rarely.warn(f"lost the connection to {node}", connection.close_reason)
        finally:
            self._connection = None
            connection.on_pushed = lambda _pushed: None
            self._listener.on_closed()
            self._close_soon(connection)
            for end in ends:
                end.cancel()
            await asyncio.wait(ends)

    def _close_soon(self, connection: Connection) -> None:
        """Close in the background: an unresponsive node must not delay the next connection."""
        closing = asyncio.create_task(connection.close())
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    def _ask(self, connection: Connection, ask: Ask) -> None:
        try:
            future = connection.ask(ask.name, ask.body)
        except Unreachable:
            return
        except (TypeError, ValueError, OverflowError) as error:
            self._listener.on_reply(ask, _NOT_SERIALIZABLE, {"detail": str(error)})
            return
        future.add_done_callback(partial(self._on_reply, ask))

    def _on_reply(self, ask: Ask, future: asyncio.Future[Reply]) -> None:
        error = future.exception()
        if error is None:
            status, value, _ = future.result()
        else:
            assert isinstance(error, QuorateError), "a connection raises only QuorateError"
            status, value = _NO_REPLY, {"detail": str(error)}
        self._listener.on_reply(ask, status, value)


async def _until_replaced(leader: Connection, home: Connection) -> None:
    while leads(leader, home):
        await changed(leader, home)


async def _misses_its_successor(home: Connection, witness: Connection) -> bool:
    """Wait until *home* is replaced as leader, or *witness* is lost."""
    while watches(witness, home) and not is_unaware(home, witness):
        await changed(home, witness)
    if is_unaware(home, witness):
        await asyncio.sleep(UNAWARE_SECONDS)
    return is_unaware(home, witness)


class RepeatedCall:
    """One `WorkerConnection.call`. It uses callbacks, because an asyncio task per step is slow."""

    __slots__ = ("_failures", "_link", "_on_reply", "_request", "_sent")

    def __init__(
        self, link: WorkerConnection, request: tuple[str, Object, Object], on_reply: OnReply
    ) -> None:
        self._link = link
        self._request = request
        self._on_reply: OnReply | None = on_reply
        self._sent: tuple[Connection, int] | None = None  # With the call's number there.
        self._failures = 0

    def send(self) -> None:
        """Send the call now, or else on the next connection."""
        link, connection = self._link, self._link._connection
        if self._on_reply is None:
            return
        if connection is None or connection.closed.is_set() or link._leaving.is_set():
            link._postponed[self] = None
            return
        try:
            number, future = connection.begin(*self._request)
        except (TypeError, ValueError, OverflowError) as error:
            problem = {"detail": str(error)}
            asyncio.get_running_loop().call_soon(self._end, _NOT_SERIALIZABLE, problem)
            return
        self._sent = connection, number
        future.add_done_callback(self._on_done)

    def cancel(self) -> None:
        """Give up the call. No reply is reported."""
        self._on_reply = None
        self._link._postponed.pop(self, None)
        if self._sent is not None:
            connection, number = self._sent
            connection.give_up(number)

    def _on_done(self, future: asyncio.Future[Reply]) -> None:
        assert self._sent is not None, "only a call that was sent is answered"
        connection, _ = self._sent
        self._sent = None
        if future.exception() is None:  # Otherwise the connection has ended.
            status, value, _ = future.result()
            if status == _FAILED:  # Only internal errors count. An outage may last any time.
                self._failures += 1
            if status < _FAILED or self._failures > FAILURES_MAX:
                self._end(status, value)
                return
            if connection is self._link._connection:
                self._link.leave(connection.url, value.get("detail", "a call failed"))
        self.send()

    def _end(self, status: int, value: Object) -> None:
        on_reply, self._on_reply = self._on_reply, None
        if on_reply is not None:
            on_reply(status, value)
