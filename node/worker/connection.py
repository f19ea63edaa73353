"""A worker's connection to any node, with failover to another one.

This module knows nothing of tasks and leases: it sends calls, delivers responses, and reports each
new connection.
"""

from __future__ import annotations

import asyncio
import logging
import math
import zlib
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Protocol

from quorate.cluster.errors import QuorateError
from quorate.gateway.client.connection import Answer, Connection, Unreachable
from quorate.gateway.client.credentials import Credentials
from quorate.gateway.client.rotation import Rotation
from quorate.gateway.client.urls import without_password
from quorate.gateway.wire.frames import Pushed
from quorate.node.logs import Rarely
from quorate.node.worker.actions import Ask, Object
from quorate.node.worker.held_leases import FAILURES_MAX

PAUSE_SECONDS = 0.5  # Each node is tried at most once in this time, to avoid a busy loop.
_NOT_SERIALIZABLE = 422
_FAILED = 500
_NO_ANSWER = 503

log = logging.getLogger(__name__)


class ConnectionListener(Protocol):
    """Receives what happens on the connection."""

    def on_open(self, url: str) -> None:
        """A connection to the node at *url* was opened."""

    def on_closed(self) -> None:
        """The connection was closed. `WorkerConnection` opens another one."""

    def on_pushed(self, pushed: Pushed) -> None:
        """The node pushed a message."""

    def on_answer(self, ask: Ask, status: int, value: Mapping[str, Any]) -> None:
        """A call has ended.

        Status 503 means that there was no response. Status 422 means that the body cannot be
        serialized.
        """


class WorkerConnection:
    """Keeps one connection open.

    To spread the workers over the nodes, a hash of the worker's name selects the first node to try.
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
        self._credentials = credentials
        self._connection: Connection | None = None
        self._leaving = asyncio.Event()
        self._usable = asyncio.Event()  # Set while there is a connection that is not being left.
        self._closing: set[asyncio.Task[None]] = set()
        self._rarely = Rarely(log)

    @property
    def url(self) -> str:
        """The URL of the connected node, or of the next one to try."""
        return self._nodes.first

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

    async def call(self, name: str, body: Object, extras: Object) -> tuple[int, Object]:
        """Make a call that is safe to repeat, on one node after another until it is served."""
        failures = 0
        while True:
            await self._usable.wait()
            if (connection := self._connection) is None:
                continue
            try:
                answer = await connection.call(name, body, timeout_seconds=math.inf, extras=extras)
            except QuorateError:  # The connection has ended.
                if connection is self._connection:
                    self._usable.clear()
                continue
            except (TypeError, ValueError, OverflowError) as error:
                return _NOT_SERIALIZABLE, {"detail": str(error)}
            failures += answer.status == _FAILED
            if answer.status < _FAILED or failures > FAILURES_MAX:
                return answer.status, answer.value
            if connection is self._connection:
                self.leave(connection.url, answer.value.get("detail", "a call failed"))

    def leave(self, url: str, why: str) -> None:
        """Switch to another node if the current one is at *url*."""
        if self._connection is not None and self._connection.url == url:
            self._rarely.warn(f"switching from {without_password(url)} to another node", why)
            self._leaving.set()
            self._usable.clear()

    async def _connect_once(self) -> None:
        """Connect to the next node and stay until either side ends the connection."""
        try:
            connection = await Connection.open(
                self.url, on_pushed=self._listener.on_pushed, credentials=self._credentials
            )
        except Unreachable as error:
            self._rarely.warn("trying another node", error)
            return
        self._leaving.clear()
        self._connection = connection
        self._usable.set()
        try:
            self._listener.on_open(self.url)
            await self._stay(connection)
        finally:
            self._connection = None
            self._usable.clear()
            self._listener.on_closed()
            # Close in the background: an unresponsive node must not delay the next connection.
            closing = asyncio.create_task(connection.close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    async def _stay(self, connection: Connection) -> None:
        ends = [asyncio.create_task(event.wait()) for event in (connection.closed, self._leaving)]
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for end in ends:
                end.cancel()
        if connection.closed.is_set():
            node = without_password(connection.url)
            self._rarely.warn(f"lost the connection to {node}", connection.close_reason)

    def _ask(self, connection: Connection, ask: Ask) -> None:
        try:
            answered = connection.ask(ask.name, ask.body)
        except Unreachable:
            return
        except (TypeError, ValueError, OverflowError) as error:
            self._listener.on_answer(ask, _NOT_SERIALIZABLE, {"detail": str(error)})
            return
        answered.add_done_callback(partial(self._on_answer, ask))

    def _on_answer(self, ask: Ask, answered: asyncio.Future[Answer]) -> None:
        error = answered.exception()
        if error is None:
            status, value = answered.result()[:2]
        else:
            assert isinstance(error, QuorateError), "a connection raises only QuorateError"
            status, value = _NO_ANSWER, {"detail": str(error)}
        self._listener.on_answer(ask, status, value)
