"""Serve an aiohttp application on an address, with our own rules for connections and errors.

Both the nodes' gateway and the proxy are served this way, but this module imports neither of them.

A request's headers must arrive within a time limit. Malformed HTTP and unsupported `Expect` headers
get a problem response, like every other error. Data that arrives on a WebSocket is subject to the
same limits as a request body.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from aiohttp import WSMessage, WSMsgType, web
from aiohttp.http_exceptions import HttpProcessingError, LineTooLong

from quorate.cluster.transport.accepting import finish_accepting
from quorate.gateway.access.tls import ServerTls
from quorate.gateway.schema import problems
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server import streams
from quorate.gateway.server.admission import ConnectionLimit, StartLimit, check_origin
from quorate.gateway.server.bodies import Arriving, bodies
from quorate.gateway.server.expectations import deferring, expecting
from quorate.gateway.server.repeated_requests import ShortcutConnection
from quorate.protocol.wire.frames import PACKED_ARRIVING
from quorate.protocol.wire.headers import HEADER_CHARACTERS_MAX, LINE_BYTES_MAX, TOKEN_BYTES_MAX
from quorate.tracing.active import attached

# The time limit for the headers of a request. For the first request, it starts when the connection
# opens. For later requests, it starts with their first byte.
HEADERS_SECONDS = 10.0
IDLE_SECONDS = 75.0  # How long a connection may be idle between two requests.
SHUTDOWN_SECONDS = 10.0  # How long open requests may take at shutdown; proposals take 5 s at most.
LINGER_SECONDS = 0.5  # How long a stopping server still answers requests of connected clients.
LINGER_POLL_SECONDS = 0.02  # Pause between two checks for open connections.
_DETAIL_CHARACTERS_MAX = 200
_CONTROL_HEADER_BYTES = 6  # Includes the mask of frames from clients (RFC 6455, §5.2).

HttpHandler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_log = logging.getLogger(__name__)
_http_log = logging.getLogger("quorate.gateway.http")


@contextmanager
def arriving(request: web.Request) -> Iterator[Arriving]:
    """Count the data that arrives on the WebSocket of *request*, until the context ends."""
    connection = _connection_of(request)
    connection.arriving = counted = Arriving(bodies)
    try:
        yield counted
    finally:
        connection.arriving = None
        counted.end()


def has_capacity(request: web.Request) -> bool:
    """`ConnectionLimit.has_capacity` of the server that got *request*."""
    return _connection_of(request).limit.has_capacity


def can_upgrade(request: web.Request, socket: web.WebSocketResponse) -> bool:
    """Whether *request* is a valid handshake for *socket*, with headers that can be decoded."""
    try:
        return bool(socket.can_prepare(request))
    except ValueError:
        return False


async def receive(socket: web.WebSocketResponse, counted: Arriving) -> WSMessage:
    """The next message of *socket*. Pings are answered; neither pings nor pongs are returned."""
    while True:
        message = await socket.receive()
        if message.type is WSMsgType.PING:
            await socket.pong(message.data)
        elif message.type is not WSMsgType.PONG:
            return message
        counted.subtract(_CONTROL_HEADER_BYTES + len(message.data))


class HttpServer(web.Server):
    """Creates the protocol object of each connection."""

    limit: ConnectionLimit

    @classmethod
    def instead_of(cls, server: web.Server, limit: ConnectionLimit) -> HttpServer:
        """Return a copy of aiohttp's *server* with this module's limits and error handling."""
        listener = cls(
            expecting(server.request_handler),
            request_factory=deferring(server.request_factory),
            handler_cancellation=server.handler_cancellation,
            **server._kwargs,
        )
        listener.limit = limit
        return listener

    def __call__(self) -> web.RequestHandler:
        connection = _Connection(self, loop=asyncio.get_running_loop(), **self._kwargs)
        connection.limit = self.limit
        return connection


class _Connection(ShortcutConnection):
    __slots__ = ("_headers_timer", "arriving", "limit")

    _headers_timer: asyncio.TimerHandle | None
    arriving: Arriving | None
    limit: ConnectionLimit

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.limit.opened(self)
        self.arriving = None
        self._headers_timer = self._begin_timer()

    def connection_lost(self, exc: BaseException | None) -> None:
        self.limit.closed(self)
        self._end_timer()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self.arriving is not None and self.arriving.add(len(data)) and self.transport:
            self.transport.write(PACKED_ARRIVING)
        if not self._is_between_requests:
            self._end_timer()
        elif self._headers_timer is None:
            self._headers_timer = self._begin_timer()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        # This raises if part of a response has already been sent.
        super().handle_error(request, status, exc, message)
        detail = (message or "").partition("\n")[0][:_DETAIL_CHARACTERS_MAX].strip(" :")
        if isinstance(exc, LineTooLong):
            detail = (
                "the request line or a header is too long: the limits are"
                f" {HEADER_CHARACTERS_MAX:,} bytes for the line, {LINE_BYTES_MAX:,} for a header,"
                f" and {TOKEN_BYTES_MAX:,} for a token"
            )
        code = "bad_request" if status < 500 else "internal"
        response = Problem(code, detail or "the request is not valid HTTP").response()
        response.force_close()
        return response

    def _begin_timer(self) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(HEADERS_SECONDS, self._give_up)

    def _end_timer(self) -> None:
        if self._headers_timer is not None:
            self._headers_timer.cancel()
            self._headers_timer = None

    def _give_up(self) -> None:
        self._headers_timer = None
        if self._is_between_requests:
            self.force_close()


def _connection_of(request: web.Request) -> _Connection:
    connection = request.protocol
    assert isinstance(connection, _Connection), "the application is not served by `serve`"
    return connection


@dataclass(slots=True, kw_only=True)
class Edge:
    """What the application provides for its server."""

    is_stopping: bool = False  # If true, each response closes its connection.

    end_connections: Callable[[web.Application], Awaitable[None]]  # Ends streams and WebSockets.
    note_problem: Callable[[Problem], None]  # Called before each problem is sent. It may reword it.
    allowed_hosts: Collection[str] | None = ()  # See `check_origin`.
    starts: StartLimit = field(default_factory=StartLimit)


EDGE = web.AppKey("edge", Edge)


async def serve(
    app: web.Application,
    host: str,
    port: int,
    *,
    limit: ConnectionLimit | None = None,
    tls: ServerTls | None = None,
) -> web.AppRunner:
    """Serve *app* until `cleanup` of the returned runner is called. Open requests may then finish.

    Without *limit*, any number of clients may connect. Port 0 selects a free port, which is in
    `runner.addresses`. With *tls*, the server speaks HTTPS only. An empty *host* means all
    addresses of IPv4 and IPv6.

    Raises:
        OSError: the address cannot be bound; nothing is left running.
    """
    runner = _Runner(
        app,
        limit or ConnectionLimit(),
        access_log=None,
        logger=_http_log,
        # Cancel the handler if the client disconnects, so that a long poll stops leasing tasks.
        handler_cancellation=True,
        auto_decompress=False,  # Compressed bodies are refused: they could decompress to any size.
        max_field_size=LINE_BYTES_MAX,
        keepalive_timeout=IDLE_SECONDS,
        shutdown_timeout=SHUTDOWN_SECONDS,
    )
    await runner.setup()
    try:
        site = web.TCPSite if tls is None else _TlsSite
        await site(runner, host or None, port, ssl_context=tls).start()
    except OSError:
        await runner.cleanup()
        raise
    if tls is not None:
        runner.renewing = asyncio.create_task(tls.files.watch())
    return runner


class _TlsSite(web.TCPSite):
    """Gives a TLS handshake as much time as request headers. asyncio would allow a minute."""

    async def start(self) -> None:
        await web.BaseSite.start(self)
        assert self._runner.server is not None, "the runner is set up before the site starts"
        self._server = await asyncio.get_running_loop().create_server(
            self._runner.server,
            self._host,
            self._port,
            ssl=self._ssl_context,
            backlog=self._backlog,
            ssl_handshake_timeout=HEADERS_SECONDS,
        )


class _Runner(web.AppRunner):
    """Ends WebSockets and streams before aiohttp stops reading from their connections."""

    renewing: asyncio.Task[None] | None = None  # Reads the certificates again.

    def __init__(self, app: web.Application, limit: ConnectionLimit, **settings: Any) -> None:
        super().__init__(app, **settings)
        self._limit = limit

    async def _make_server(self) -> web.Server:
        return HttpServer.instead_of(await super()._make_server(), self._limit)

    async def cleanup(self) -> None:
        if self.renewing is not None:
            self.renewing.cancel()
        edge = self.app[EDGE]
        edge.is_stopping = True
        await asyncio.gather(edge.end_connections(self.app), self._stop_serving())
        await super().cleanup()

    async def _stop_serving(self) -> None:
        await finish_accepting()
        for site in list(self.sites):
            await site.stop()
        await asyncio.sleep(0)  # The last connections register in the next turn.
        await self._linger()

    async def _linger(self) -> None:
        """Keep serving briefly before shutdown, because clients may have just sent a request."""
        until = asyncio.get_running_loop().time() + LINGER_SECONDS
        while self.server is not None and self.server.connections:
            if asyncio.get_running_loop().time() >= until:
                return
            await asyncio.sleep(LINGER_POLL_SECONDS)


def _is_logged(record: logging.LogRecord) -> bool:
    """Whether to log *record*. Malformed HTTP is not logged: anyone could fill the log with it."""
    kind = record.exc_info[0] if record.exc_info else None
    return kind is None or not issubclass(kind, HttpProcessingError)


_http_log.addFilter(_is_logged)


@web.middleware
async def handle_errors(request: web.Request, handler: HttpHandler) -> web.StreamResponse:
    """Turn every error into a problem response. Unexpected errors become a 500 and are logged."""
    limit = _connection_of(request).limit
    response = streams.reconnecting(request, await _respond(request, handler, limit))
    if request.app[EDGE].is_stopping or limit.is_surplus(request):
        response.force_close()
    return response


async def _respond(
    request: web.Request, handler: HttpHandler, limit: ConnectionLimit
) -> web.StreamResponse:
    edge = request.app[EDGE]
    try:
        limit.check(request)
        await edge.starts.wait()
        check_origin(request, edge.allowed_hosts)
        return await handler(request)
    except web.HTTPException as refusal:
        problem = problems.of_http(refusal, request)
    except Exception as error:  # noqa: BLE001 - The client needs a response to every request.
        if isinstance(error, ConnectionError) and _is_gone(request):
            return web.Response()  # Never sent, because the client has disconnected.
        with attached(request.headers):  # Adds the trace ids to the log line.
            problem = problems.of_failure(error, f"{request.method} {request.path}", _log)
    edge.note_problem(problem)
    return problem.response()


def _is_gone(request: web.Request) -> bool:
    """Whether the client has disconnected."""
    return request.transport is None or request.transport.is_closing()
