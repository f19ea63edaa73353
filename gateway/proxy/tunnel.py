"""The proxy's WebSockets: forwards messages between a client and a node, in both directions.

When one side closes, the other is closed too.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import Literal

import aiohttp
from aiohttp import WSCloseCode, WSMsgType, web
from yarl import URL

from quorate.client.client_socket import ClientSocket
from quorate.client.connection import Transfers
from quorate.client.send_once import is_unauthorized
from quorate.gateway.proxy.upstreams import Upstream, Upstreams, target_of
from quorate.gateway.schema.problems import Problem, unsupported_protocol
from quorate.gateway.server.bodies import PONG_SECONDS, Arriving
from quorate.gateway.server.listener import arriving, can_upgrade, receive
from quorate.protocol.wire.frames import ARRIVING, MESSAGE_BYTES_MAX, PACKED_ARRIVING, PATH
from quorate.protocol.wire.headers import CLUSTER_ID

ALIVE_SECONDS = 20.0  # Time between two pings, to the client and to the node.
_CHALLENGE = "WWW-Authenticate"
_CLOSE_REASON_BYTES_MAX = 123  # RFC 6455, §5.5.
_UNSENDABLE = frozenset({1005, 1006, 1015})  # Close codes that must not be sent (RFC 6455, §7.4.1).
_DATA = (WSMsgType.BINARY, WSMsgType.TEXT)
_SIGNS_OF_LIFE = (WSMsgType.PING, WSMsgType.PONG)

Socket = web.WebSocketResponse | aiohttp.ClientWebSocketResponse


def is_upgrade(request: web.Request) -> bool:
    """Whether the request asks for the WebSocket at `/connect`."""
    return request.path == PATH and request.method == "GET"


async def tunnel(
    request: web.Request, upstreams: Upstreams, session: aiohttp.ClientSession
) -> web.StreamResponse:
    """Connect to a node, and forward messages until either side closes.

    Raises:
        Problem: no node could be reached, or a node refused the WebSocket.
    """
    if not can_upgrade(request, web.WebSocketResponse(protocols=_offered_protocols(request))):
        raise Problem("upgrade_required", f"{PATH} accepts only WebSocket connections")
    challenge = {}  # The header in which a node says why it cannot check the token.
    for upstream in upstreams.in_turn():
        try:
            node = await _connect(request, upstream, session, upstreams.tls)
        except aiohttp.WSServerHandshakeError as refusal:
            if refusal.status == 503:
                if refusal.headers is not None and _CHALLENGE in refusal.headers:
                    challenge = {_CHALLENGE: refusal.headers[_CHALLENGE]}
                continue  # The node is starting or stopping, or cannot reach an issuer.
            if is_unauthorized(refusal):
                raise _unauthorized(refusal) from None
            if refusal.status == 426:
                raise unsupported_protocol() from None
            raise Problem(
                "upgrade_required", f"{upstream} refused the WebSocket with status {refusal.status}"
            ) from None
        except (aiohttp.ClientError, TimeoutError) as error:
            upstream.mark_unreachable(error)
            continue
        upstreams.prefer(upstream)
        try:
            return await _bridge(request, node, upstream)
        finally:
            await node.close()
    raise Problem(
        "no_quorum", f"none of these nodes could be reached: {upstreams}", headers=challenge
    )


def _unauthorized(refusal: aiohttp.WSServerHandshakeError) -> Problem:
    """Build the error to send to a client whose token the node has refused."""
    sent = "" if refusal.headers is None else refusal.headers.get(_CHALLENGE, "")
    return Problem("unauthorized", "the node needs a valid token", headers={_CHALLENGE: sent})


async def _connect(
    request: web.Request,
    upstream: Upstream,
    session: aiohttp.ClientSession,
    tls: ssl.SSLContext | Literal[True],
) -> aiohttp.ClientWebSocketResponse:
    headers = [
        (name, value)
        for name, value in request.headers.items()
        if name.lower() in {"authorization", "traceparent", "tracestate"}
    ]
    async with upstream.track_request():
        return await session.ws_connect(
            URL(upstream.url + target_of(request), encoded=True),
            protocols=_offered_protocols(request),
            headers=headers,
            heartbeat=ALIVE_SECONDS,
            max_msg_size=MESSAGE_BYTES_MAX,
            autoping=False,
            ssl=tls,
        )


def _offered_protocols(request: web.Request) -> tuple[str, ...]:
    """The subprotocols that the client offers."""
    header = request.headers.get("Sec-WebSocket-Protocol", "")
    return tuple(filter(None, (protocol.strip() for protocol in header.split(","))))


async def _bridge(
    request: web.Request, node: aiohttp.ClientWebSocketResponse, upstream: Upstream
) -> web.WebSocketResponse:
    client = web.WebSocketResponse(
        protocols=(node.protocol,) if node.protocol else (),
        heartbeat=ALIVE_SECONDS,
        max_msg_size=MESSAGE_BYTES_MAX,
        compress=False,
        autoping=False,
    )
    assert isinstance(node, ClientSocket)
    if node.cluster_id:
        client.headers[CLUSTER_ID] = node.cluster_id
    await client.prepare(request)
    with arriving(request) as counted:
        passing = asyncio.create_task(_pass_on(client, node, counted))
        refusing = asyncio.create_task(_refuse(client, counted))
        try:
            async with upstream.track_request(is_stream=True):
                await _pass_back(node, client, _ProgressNotice(request, node))
        except TimeoutError:
            gone = b"the node is down: connect again"
            await client.close(code=WSCloseCode.GOING_AWAY, message=gone)
        finally:
            passing.cancel()
            refusing.cancel()
            await asyncio.gather(passing, refusing, return_exceptions=True)
    return client


async def _refuse(client: web.WebSocketResponse, counted: Arriving) -> None:
    """Close the client's connection if its incoming data exceeds the memory or time limit."""
    problem = await counted.refused
    code = WSCloseCode.TRY_AGAIN_LATER
    await client.close(code=code, message=problem.detail.encode(), drain=False)


async def _pass_on(
    client: web.WebSocketResponse, node: aiohttp.ClientWebSocketResponse, counted: Arriving
) -> None:
    """Forward the client's messages to the node. When the client closes, forward the close too."""
    message = await receive(client, counted)
    while message.type in _DATA:
        size = counted.size
        await _send(node, message)
        counted.mark_processed(size)
        message = await receive(client, counted)
    await _end(client, node, message)


class _ProgressNotice:
    """Tells the client regularly that the proxy is still receiving a large message from the node.

    The proxy forwards a message only when it is complete. Without these notices, the client would
    give up because it receives nothing.
    """

    def __init__(self, request: web.Request, node: aiohttp.ClientWebSocketResponse) -> None:
        self._request = request
        self._transfers = Transfers()
        self._notified_at = 0.0  # `Transfers.seconds` when the client was last notified.
        assert isinstance(node, ClientSocket)
        node.on_data = self._on_data

    def _on_data(self) -> None:
        self._transfers.note_data()
        if self._transfers.seconds >= self._notified_at + PONG_SECONDS and self._request.transport:
            self._notified_at = self._transfers.seconds
            self._request.transport.write(PACKED_ARRIVING)

    def end(self) -> None:
        """Record that the message is complete."""
        self._transfers.end()


async def _pass_back(
    node: aiohttp.ClientWebSocketResponse, client: web.WebSocketResponse, notice: _ProgressNotice
) -> None:
    """Forward the node's messages to the client. When the node closes, forward the close too."""
    while (message := await node.receive()).type in _DATA or message.type in _SIGNS_OF_LIFE:
        notice.end()
        if message.type in _DATA:
            await _send(client, message)
        elif message.type is WSMsgType.PING:
            await node.pong(message.data)
        elif message.data == ARRIVING:
            await client.pong(ARRIVING)  # The node is receiving a large message from this client.
    await _end(node, client, message)


async def _send(target: Socket, message: aiohttp.WSMessage) -> None:
    if message.type is WSMsgType.BINARY:
        await target.send_bytes(message.data)
    else:
        await target.send_str(message.data)


async def _end(source: Socket, target: Socket, message: aiohttp.WSMessage) -> None:
    code = source.close_code
    if code is None or code in _UNSENDABLE:
        code = WSCloseCode.GOING_AWAY
    reason = message.extra if message.type is WSMsgType.CLOSE and message.extra else ""
    await target.close(code=code, message=reason.encode()[:_CLOSE_REASON_BYTES_MAX])
