"""The proxy: a gateway without a replica, which forwards requests to the nodes.

The proxy has no state. A node may fail after it has received a request. The request is then sent to
another node only if repeating it is safe (see its route's `retry`). Otherwise the response says
that the outcome is unknown.

`tunnel.py` forwards the messages of WebSockets.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus

import aiohttp
from aiohttp import hdrs, web
from multidict import CIMultiDict
from yarl import URL

from quorate.client.client_socket import ClientSocket
from quorate.client.credentials import Credentials
from quorate.client.send_once import SentOnce
from quorate.gateway.pages import reports
from quorate.gateway.pages.dashboard import add_dashboard
from quorate.gateway.proxy.repeatable_requests import is_request_repeatable
from quorate.gateway.proxy.tunnel import is_upgrade, tunnel
from quorate.gateway.proxy.upstreams import Upstream, Upstreams, target_of
from quorate.gateway.resources.catalogue import route_of
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server import streams
from quorate.gateway.server.bodies import BODY_BYTES_MAX, HEAD_BYTES, Reader, bodies
from quorate.gateway.server.listener import EDGE, Edge, handle_errors

# How long to retry if no node responds. This matches how long a node waits for a leader.
PATIENCE_SECONDS = 5.0
CONNECT_SECONDS = 1.0
_PAUSE_SECONDS = 0.1

# Headers that concern only one connection (RFC 9110, §7.6.1), or that the proxy handles itself.
_NOT_PASSED_ON = frozenset(
    {"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding"}
    | {"upgrade", "host", "content-length", "expect", "origin"}
)
# aiohttp would add these headers to a request that lacks them.
_AUTO_HEADERS = ("Accept", "Accept-Encoding", "Content-Type", "User-Agent")
_ACCESS_HEADERS = ("Accept", "Authorization")
_NOT_PASSED_BACK = _NOT_PASSED_ON | {"date", "server"}
_NOT_EXECUTED = frozenset({503})  # Status of requests that were certainly not executed.
_MAYBE_EXECUTED = frozenset({502, 504})
_READS = frozenset({"GET", "HEAD"})


@dataclass(slots=True)
class _Request:
    """A request to forward, and whether a node may already have executed it."""

    method: str
    target: str
    headers: Mapping[str, str]
    content: bytes
    unknown: Problem | None = None  # Set once a node may have executed the request.
    rest: Reader | None = None  # If set, `content` is only the head of a large body.
    is_spent: bool = False  # Whether a part of the rest was sent, so that no other node can get it.
    unreadable: Problem | None = None  # Why the rest could not be read.

    def body(self) -> AsyncIterator[bytes] | io.BytesIO | None:
        if self.rest is not None:
            return self._parts(self.rest)
        return io.BytesIO(self.content) if self.content else None

    async def _parts(self, rest: Reader) -> AsyncIterator[bytes]:
        yield self.content
        self.is_spent = True
        try:
            while part := await rest.more():
                yield part
        except Problem as problem:
            self.unreadable = problem
            raise


class _NoResponse(Exception):
    """The node may have executed the request, but did not respond."""


class _NotReached(Exception):
    """The node did not get the request."""

    def __init__(self, why: Exception) -> None:
        super().__init__(str(why))
        self.why = why


class Proxy:
    """Forwards requests while its application runs."""

    def __init__(self, upstreams: Upstreams) -> None:
        self._upstreams = upstreams
        self._session: aiohttp.ClientSession | None = None
        self._is_stopping = False

    async def running(self, _app: web.Application) -> AsyncIterator[None]:
        """Open the HTTP session for the nodes, and close it when the application ends."""
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS),
            auto_decompress=False,
            cookie_jar=aiohttp.DummyCookieJar(),
            response_class=SentOnce,
            ws_response_class=ClientSocket,
        )
        async with self._session:
            await self._upstreams.probe_all(self._session)
            watching = asyncio.create_task(self._upstreams.watch(self._session))
            yield
            watching.cancel()
            await asyncio.gather(watching, return_exceptions=True)

    async def end_streams(self, _app: web.Application) -> None:
        """End all streams, because the proxy is stopping. Their readers can reconnect elsewhere."""
        self._is_stopping = True
        self._upstreams.end_streams()

    async def livez(self, _request: web.Request) -> web.StreamResponse:
        """`GET /livez`: this process responds. No node is asked."""
        return web.json_response({"status": "alive"})

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Forward a request to a node. If that node is down or did not execute it, try the next."""
        assert self._session is not None
        if is_upgrade(request):
            return await tunnel(request, self._upstreams, self._session)
        if hdrs.EXPECT in request.headers and (refusal := await self._refusal(request)) is not None:
            return refusal
        with bodies.reading(request) as reader:
            headers = _forwardable(request.headers, _NOT_PASSED_ON)
            if streams.is_event_source(request):
                # Ask for events, but not as an `EventSource` does. The node would turn temporary
                # errors into an empty stream with status 200, and the proxy could not detect them.
                headers["Accept"] = f"{streams.EVENT_STREAM}, */*;q=0.1"
            takes_large = _takes_large(request)
            content = await (reader.head() if takes_large else reader.content())
            rest = reader if takes_large and len(content) > HEAD_BYTES else None
            forwarded = _Request(request.method, target_of(request), headers, content, rest=rest)
            return await self._retry_nodes(request, forwarded)

    async def _refusal(self, request: web.Request) -> web.Response | None:
        """A node's 401 for the request's token, so that the client need not send its body.

        None if no node says so in time. The request itself is checked in any case.
        """
        assert self._session is not None
        route = route_of(request.method, request.rel_url.raw_path)
        if route is None or not route.roles:
            return None
        headers = {key: request.headers[key] for key in _ACCESS_HEADERS if key in request.headers}
        timeout = aiohttp.ClientTimeout(CONNECT_SECONDS)
        for upstream in self._upstreams.in_turn():
            with suppress(aiohttp.ClientError, TimeoutError):
                async with self._session.get(
                    f"{upstream.url}/access",
                    headers=headers,
                    skip_auto_headers=_AUTO_HEADERS,
                    allow_redirects=False,
                    ssl=self._upstreams.tls,
                    timeout=timeout,
                ) as node_response:
                    response = await _buffered_response(node_response)
                return response if response.status == HTTPStatus.UNAUTHORIZED else None
        return None

    async def _retry_nodes(self, request: web.Request, forwarded: _Request) -> web.StreamResponse:
        """Try the nodes one by one for up to `PATIENCE_SECONDS`, and return a node's response.

        Raises:
            Problem: `no_quorum` if no node responded, or `outcome_unknown` if one may have executed
                the request.
        """
        clock = asyncio.get_running_loop()
        until = clock.time() + PATIENCE_SECONDS
        while (response := await self._try_nodes(request, forwarded, until)) is None:
            if clock.time() > until:
                detail = f"none of these nodes responds: {self._upstreams}"
                raise forwarded.unknown or Problem("no_quorum", detail)
            await asyncio.sleep(_PAUSE_SECONDS)
        return response

    async def _try_nodes(
        self, request: web.Request, forwarded: _Request, until: float
    ) -> web.StreamResponse | None:
        """Try each node once, and return the first response that is not a 502, 503 or 504.

        If there is no such response, return the last one received, or None if no node responded. A
        node may take long to refuse a request, so no further node is tried after *until*.
        """
        last: web.StreamResponse | None = None
        for upstream in self._upstreams.in_turn():
            try:
                last = await self._try_node(request, upstream, forwarded)
            except _NotReached as error:
                upstream.mark_unreachable(error.why)
                continue
            except _NoResponse as error:
                reason = f"{upstream} did not respond ({error})"
            else:
                if last.status not in _NOT_EXECUTED | _MAYBE_EXECUTED:
                    self._upstreams.prefer(upstream)
                    return last
                if last.status in _NOT_EXECUTED:
                    if forwarded.is_spent or asyncio.get_running_loop().time() > until:
                        break
                    continue
                reason = f"{upstream} does not know the outcome"
            # The node may have executed the request. Try the next only if a repetition is safe.
            if forwarded.method in _READS:
                continue
            forwarded.unknown = _outcome_unknown(reason)
            route = route_of(forwarded.method, request.rel_url.raw_path)
            if forwarded.rest:  # A large body is not kept, so it cannot be sent again.
                raise forwarded.unreadable or forwarded.unknown
            if not is_request_repeatable(route, request.headers, forwarded.content):
                raise forwarded.unknown
        # A later 503 would say that the request was not executed, which is no longer certain.
        if forwarded.unknown is not None and last is not None:
            raise forwarded.unknown
        return last

    async def _try_node(
        self, request: web.Request, upstream: Upstream, forwarded: _Request
    ) -> web.StreamResponse:
        """Send the request to one node and return its response. Streams are forwarded live.

        Raises:
            _NotReached: the node did not get the request.
            _NoResponse: the node may have got the request; nothing was forwarded to the client.
            ConnectionError: the client of a stream has disconnected or stopped reading.
        """
        assert self._session is not None
        response: web.StreamResponse | None = None  # Set once a stream to the client begins.
        try:
            async with (
                upstream.track_request() as tracked,
                self._session.request(
                    forwarded.method,
                    URL(upstream.url + forwarded.target, encoded=True),
                    headers=forwarded.headers,
                    data=forwarded.body(),
                    skip_auto_headers=_AUTO_HEADERS,
                    allow_redirects=False,
                    ssl=self._upstreams.tls,
                ) as node_response,
            ):
                if node_response.content_length is not None and forwarded.method != "HEAD":
                    return await _buffered_response(node_response)
                headers = _forwardable(node_response.headers, _NOT_PASSED_BACK)
                upstream.mark_as_stream(tracked)
                response = web.StreamResponse(status=node_response.status, headers=headers)
                if forwarded.method == "HEAD":
                    response.content_length = node_response.content_length
                await response.prepare(request)
                async for chunk in node_response.content.iter_any():
                    await streams.send(request, response, chunk)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise _NotReached(error) from None
        except (aiohttp.ClientError, TimeoutError) as error:
            if response is None:
                raise _NoResponse(f"{type(error).__name__} {error}".strip()) from None
            if not self._is_stopping and request.transport is not None:
                request.transport.abort()  # A partial response must not look complete.
        await response.write_eof()
        return response


def create_proxy(
    urls: Mapping[str, str],
    *,
    allowed_hosts: Collection[str] = (),
    trust: Credentials | None = None,
    needs_closed_nodes: bool = False,
) -> web.Application:
    """Create a proxy for the nodes in *urls*, which maps their names to their URLs.

    *allowed_hosts* are as in `create_app`. *trust* names the certificate files for TLS connections
    to the nodes. Tokens are forwarded with the requests, and the nodes check them. With
    *needs_closed_nodes*, a node that needs no token gets no requests, and prevents the start.
    """
    proxy = Proxy(Upstreams(urls, trust, needs_closed_nodes=needs_closed_nodes))
    app = web.Application(middlewares=[handle_errors], client_max_size=BODY_BYTES_MAX)
    app.router.add_get("/livez", proxy.livez)
    # Forward requests for fault-injection reports, because the files are on the nodes.
    app.router.add_get(f"{reports.PATH}{{rest:.*}}", proxy.forward)
    add_dashboard(app, urls.values)
    app.router.add_route("*", "/{path:.*}", proxy.forward)
    app.cleanup_ctx.append(proxy.running)
    app[EDGE] = Edge(
        end_connections=proxy.end_streams,
        note_problem=lambda _problem: None,
        allowed_hosts=allowed_hosts,
    )
    return app


async def _buffered_response(response: aiohttp.ClientResponse) -> web.Response:
    headers = _forwardable(response.headers, _NOT_PASSED_BACK)
    return web.Response(status=response.status, headers=headers, body=await response.read())


def _takes_large(request: web.Request) -> bool:
    if not request.can_read_body or 0 < (request.content_length or 0) <= HEAD_BYTES:
        return False
    route = route_of(request.method, request.rel_url.raw_path)
    return route is not None and route.body is not None and route.body.takes_large


def _outcome_unknown(what: str) -> Problem:
    return Problem(
        "outcome_unknown", f"{what}: the request may have been executed; repeat it with the same id"
    )


def _forwardable(headers: Mapping[str, str], dropped: frozenset[str]) -> CIMultiDict[str]:
    """The headers to forward: all except those in *dropped* and those that `Connection` lists."""
    named = {name.strip().lower() for name in headers.get("Connection", "").split(",")}
    return CIMultiDict(
        (name, value)
        for name, value in headers.items()
        if name.lower() not in dropped and name.lower() not in named
    )
