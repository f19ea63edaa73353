"""`GET /connect`: WebSocket connections of clients and workers, each with many concurrent calls.

`websocket_calls.py` runs the calls. Replies are sent in batches. A peer that breaks the protocol or
does not read its replies is disconnected.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from aiohttp import WSCloseCode, WSMsgType, web

from quorate.gateway.access.permits import current_caller, current_permit, unchanged
from quorate.gateway.schema.problems import Problem, unsupported_protocol
from quorate.gateway.server import streams
from quorate.gateway.server.bodies import Arriving
from quorate.gateway.server.listener import EDGE, arriving, can_upgrade, has_capacity, receive
from quorate.gateway.server.service import Service
from quorate.gateway.websocket_calls import STOPPING, CallsInFlight
from quorate.protocol.wire import frames
from quorate.protocol.wire.frames import MESSAGE_BYTES_MAX, PROTOCOLS, Misframed
from quorate.protocol.wire.ids import wall_ms
from quorate.protocol.wire.send_buffer import SendBuffer

ALIVE_SECONDS = 20.0  # Time between two pings; a peer must answer within half of that time.
STALL_SECONDS = 30.0  # A peer that reads nothing for this long is disconnected.
BUFFERED_BYTES_MIN = 16 << 10  # Every transport buffers this much before a sender has to wait.
LEAVE_SECONDS = 8.0  # How long calls in flight may still take when the node stops.
# How long a stopping node waits for the peer to close the connection after the last reply. New
# calls are refused during this time.
LINGER_SECONDS = 0.5
CLOSE_SECONDS = 2.0  # How long the peer may take for the closing handshake.
# A connection is asked to leave this long before its signed token expires, so that no call is cut
# off. The peer then connects again, with the token that it has by then.
EXPIRY_NOTICE_SECONDS = 10.0
REVOKED = "the token was revoked or changed, or has expired: connect again"

_PEER_ERRORS = (ConnectionError, TimeoutError)  # The peer disconnected or did not read.

_log = logging.getLogger(__name__)


async def connect(request: web.Request, service: Service) -> web.WebSocketResponse:
    """Serve one connection until it ends."""
    socket = web.WebSocketResponse(
        protocols=PROTOCOLS,
        heartbeat=ALIVE_SECONDS,
        max_msg_size=MESSAGE_BYTES_MAX,
        timeout=CLOSE_SECONDS,
        compress=False,  # A small message could decompress to any size.
        autoping=False,  # `receive` answers pings, so that it can account for their bytes.
    )
    offered = request.headers.get("Sec-WebSocket-Protocol", "").split(",")
    has_protocol = any(protocol.strip() in PROTOCOLS for protocol in offered)
    if not has_protocol or not can_upgrade(request, socket):
        raise unsupported_protocol()
    await socket.prepare(request)
    connection = ServedConnection(service, request, socket)
    service.peers.add(connection)
    try:
        await connection.serve()
    finally:
        service.peers.discard(connection)
    return socket


class ServedConnection:
    """The connection of one peer: its calls in flight, and the frames to send to it."""

    def __init__(
        self, service: Service, request: web.Request, socket: web.WebSocketResponse
    ) -> None:
        self._service = service
        self._request = request
        self._socket = socket
        self._buffer = SendBuffer()
        token = request.headers.get("Authorization")
        self._calls = CallsInFlight(service, self._buffer, token)
        self._ended = asyncio.Event()

    async def serve(self) -> None:
        """Read messages and answer their calls until either side closes."""
        with arriving(self._request) as counted, _token_changed() as changed, self._push_leader():
            listeners = self._service.replica.slow_write_listeners
            listeners[self._show_progress] = None  # The dict serves as an ordered set.
            try:
                await self._serve(counted, changed)
            finally:
                del listeners[self._show_progress]

    def _show_progress(self) -> None:
        """Keep the peer's calls from timing out while their commands cross a slow link."""
        if self._request.transport is not None and not self._socket.closed:
            self._request.transport.write(frames.PACKED_ARRIVING)

    @contextmanager
    def _push_leader(self) -> Iterator[None]:
        """If the peer has asked for it, send the leader now and after each change."""
        if frames.WATCH_LEADER not in self._request.headers:
            yield
            return
        replica = self._service.replica
        accepts_more = has_capacity(self._request)

        def push_leader() -> None:
            leadership = frames.Leadership(
                replica.cluster_id, replica.node_id, *replica.term_and_leader, accepts_more
            )
            if not self._calls.is_leaving:
                self._buffer.put(frames.packed_push("leader", frames.packed(leadership)))

        push_leader()
        replica.leader_listeners.append(push_leader)
        try:
            yield
        finally:
            replica.leader_listeners.remove(push_leader)

    async def _serve(self, counted: Arriving, changed: asyncio.Future[Problem]) -> None:
        reading = asyncio.create_task(self._read(counted))
        writing = asyncio.create_task(self._buffer.run(self._send))
        expiring = asyncio.create_task(self._leave_before_expiry())
        refused = counted.refused
        ends: tuple[asyncio.Future[Any], ...] = (reading, writing, refused, changed)
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            if refused.done() and not changed.done():
                await self._refuse(refused.result())
        finally:
            self._ended.set()
            self._service.sessions.end(self._buffer)
            tasks = (reading, writing, expiring, *self._calls.tasks)
            for task in tasks:
                task.cancel()
            for ended in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(ended, Exception) and not isinstance(ended, _PEER_ERRORS):
                    _log.error("a connection failed", exc_info=ended)
        if changed.done():
            # The peer can delay the closing handshake, so its calls and offers have ended first.
            code = WSCloseCode.POLICY_VIOLATION
            await self._socket.close(code=code, message=REVOKED.encode(), drain=False)

    async def _leave_before_expiry(self) -> None:
        caller = current_caller()
        seconds = 0.0 if caller is None else (caller.expires_ms - wall_ms()) / 1000
        if seconds > EXPIRY_NOTICE_SECONDS:
            await asyncio.sleep(seconds - EXPIRY_NOTICE_SECONDS)
            await self.leave(frames.EXPIRING)

    async def leave(self, reason: str | None = None) -> None:
        """Tell the peer to leave, answer the calls in flight, then close.

        Without a *reason*, the node is stopping.
        """
        self._calls.is_leaving = True
        self._calls.why_leaving = reason or STOPPING
        self._buffer.put(frames.packed_push("leaving", frames.packed(reason) if reason else None))
        answering = asyncio.create_task(self._finish_calls())
        ended = asyncio.create_task(self._ended.wait())  # The peer may close first.
        try:
            await asyncio.wait(
                (answering, ended), timeout=LEAVE_SECONDS, return_when=asyncio.FIRST_COMPLETED
            )
            await asyncio.wait((ended,), timeout=LINGER_SECONDS)
        finally:
            answering.cancel()
            ended.cancel()
            await asyncio.gather(answering, ended, return_exceptions=True)
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                message = (reason or "the node is stopping").encode()
                await self._socket.close(code=WSCloseCode.GOING_AWAY, message=message, drain=False)
        except TimeoutError:
            self._abort()

    async def _finish_calls(self) -> None:
        """Wait until every call in flight is answered and all replies are written to the socket."""
        await self._calls.wait_idle()
        await self._buffer.flushed()

    async def _refuse(self, problem: Problem) -> None:
        """Close the connection because its incoming data broke the limit that *problem* names."""
        self._service.measures.problem(problem.code)
        code = WSCloseCode.TRY_AGAIN_LATER
        await self._socket.close(code=code, message=problem.detail.encode(), drain=False)

    async def _read(self, counted: Arriving) -> None:
        starts = self._request.app[EDGE].starts
        try:
            while (message := await receive(self._socket, counted)).type is WSMsgType.BINARY:
                size = counted.size
                await starts.wait()
                await self._calls.take(message.data)
                counted.mark_processed(size)
                await self._buffer.wait_writable()
                await asyncio.sleep(0)  # Let other connections run between two messages.
            if message.type is WSMsgType.TEXT:
                raise frames.not_binary()
        except Misframed as error:
            await self._socket.close(code=error.close_code, message=error.reason)

    async def _send(self, message: bytes) -> None:
        transport = self._request.transport
        unsent = len(message) + (0 if transport is None else transport.get_write_buffer_size())
        if unsent < BUFFERED_BYTES_MIN and not self._request.protocol.writing_paused:
            # The buffer has space, so sending cannot block and needs no timeout.
            await self._socket.send_bytes(message)
            return
        async with streams.unless_stalled(self._request, STALL_SECONDS):
            await self._socket.send_bytes(message)

    def _abort(self) -> None:
        if self._request.transport is not None:
            self._request.transport.abort()


@contextmanager
def _token_changed() -> Iterator[asyncio.Future[Problem]]:
    """Yield a future that completes when the peer's token is revoked or changed."""
    changed: asyncio.Future[Problem] = asyncio.get_running_loop().create_future()
    permit = current_permit()
    if permit is None:
        yield changed
        return
    with permit.watched(unchanged(permit.caller), changed.set_result):
        yield changed
