"""Lets an application answer a connection's repeated requests without an asyncio task for each.

For a small request, the task, the router, the middleware and the objects for request and response
cost more than all other work. So after a request has passed all checks, its handler may open a
*shortcut*: a plain function that gets the connection's later requests. They must be small and
complete, and have the same method, path and `DECIDING` headers as the first.

A request stays in aiohttp's queue until it is answered. So responses keep their order, and a
shortcut can leave any request to the usual handler.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from http import HTTPStatus

from aiohttp import HttpVersion11, web
from aiohttp.helpers import rfc822_formatted_time
from aiohttp.http import SERVER_SOFTWARE, RawRequestMessage

BODY_BYTES_MAX = 32 << 10
BODY_SECONDS = 0.05  # How long to wait for a body, which many clients send after the headers.

# Every header that a check reads, or that selects the form of the request or the response. A test
# records which headers are read, and fails if one is missing here.
DECIDING = frozenset({
    b"accept", b"authorization", b"connection", b"content-encoding", b"content-type", b"expect",
    b"host", b"origin", b"prefer", b"transfer-encoding", b"upgrade",
})  # fmt: skip
_UNSUITABLE = ("Expect", "Transfer-Encoding", "Upgrade")
# Private attributes of aiohttp's `RequestHandler` that this module uses.
_PRIVATE = ("_waiter", "_keepalive_timeout", "_next_keepalive_close_time")
_STATUS_LINES = {code.value: f"HTTP/1.1 {code.value} {code.phrase}\r\n" for code in HTTPStatus}

# It gets the headers and the body, and must later call `respond` or the connection's `decline`.
Shortcut = Callable[[Mapping[str, str], bytes], None]


class ShortcutConnection(web.RequestHandler):
    """An HTTP connection that can have a shortcut."""

    __slots__ = ("_body_timer", "_is_taken", "_pattern", "_shortcut", "_unparsed")

    _shortcut: Shortcut | None
    _pattern: object  # What a request must have in common with the first one.
    _is_taken: bool  # Whether the shortcut is answering the oldest request.
    _body_timer: asyncio.TimerHandle | None
    _unparsed: bytes  # Data that is held back from the parser.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._shortcut = self._body_timer = None
        self._is_taken = False
        self._unparsed = b""

    def connection_lost(self, exc: BaseException | None) -> None:
        self._shortcut = None
        self._unparsed = b""
        super().connection_lost(exc)

    def open_shortcut(self, request: web.Request, shortcut: Shortcut) -> None:
        """Pass later requests like *request* to *shortcut*."""
        is_suitable = not any(name in request.headers for name in _UNSUITABLE)
        if is_suitable and request.version == HttpVersion11 and self._is_supported(request):
            self._pattern = _pattern_of(request._message)
            self._shortcut = shortcut

    def data_received(self, data: bytes) -> None:
        # While aiohttp's usual handler is idle, it waits on the future `_waiter` for a request.
        shortcut, waiter = self._shortcut, self._waiter
        if shortcut is None:
            super().data_received(data)
        elif waiter is None and data and self._is_between_requests:
            # The usual handler has just answered and is not idle yet, so it would take this request
            # too. Hold the data back until the next iteration of the event loop.
            self._unparsed = data
            self._loop.call_soon(self.data_received, b"")
        elif waiter is None or waiter.done():
            self._parse(data)
        else:
            self._waiter = None  # Otherwise aiohttp would start the usual handler.
            try:
                self._parse(data)
            finally:
                self._waiter = waiter
            if self._messages and not self._is_taken:
                self._offer(shortcut)

    def decline(self) -> None:
        """Leave the oldest request to the usual handler."""
        self._is_taken = False
        self._end_body_timer()
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    @property
    def _is_between_requests(self) -> bool:
        """Whether the server waits for the headers of the next request."""
        return not self._unparsed and self._current_request is None and not self._messages

    def _parse(self, data: bytes) -> None:
        data = self._unparsed + data
        self._unparsed = b""
        super().data_received(data)

    def _send(self, response: bytes, *, is_last: bool) -> None:
        if self.transport is None or self.transport.is_closing() or self._parser is None:
            return
        self.transport.write(response)
        self._messages.popleft()
        self._parser.message_consumed()
        self._is_taken = False
        if is_last:
            self.force_close()
        elif self._messages:
            self.decline()

    def _is_supported(self, request: web.Request) -> bool:
        """Whether aiohttp has the private parts that this class uses. 3.14.0 lacks one of them."""
        return (
            # A lost connection has no parser.
            hasattr(getattr(self, "_parser", None), "message_consumed")
            and hasattr(request.content, "_buffer")
            and all(hasattr(self, name) for name in _PRIVATE)
        )

    def _offer(self, shortcut: Shortcut) -> None:
        """Pass the oldest request to *shortcut*, wait for its body, or decline it."""
        message, body = self._messages[0]
        self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout
        if (
            not isinstance(message, RawRequestMessage)  # It is malformed.
            or _pattern_of(message) != self._pattern
            or body.total_bytes > BODY_BYTES_MAX
            or self.writing_paused
        ):
            self.decline()
        elif not body.is_eof():
            self._body_timer = self._body_timer or self._loop.call_later(BODY_SECONDS, self.decline)
        elif body.total_bytes:
            self._end_body_timer()
            content = b"".join(body._buffer)  # This leaves it unread, for the usual handler.
            self._is_taken = True
            shortcut(message.headers, content)
        else:
            self.decline()

    def _end_body_timer(self) -> None:
        if self._body_timer is not None:
            self._body_timer.cancel()
            self._body_timer = None


# A connection, a status, headers that contain no text from a client, and a body.
Response = tuple[ShortcutConnection, int, str, bytes]


def respond(responses: list[Response], *, is_last: bool) -> None:
    """Answer requests that a shortcut has got. With *is_last*, close their connections."""
    closing = "Connection: close\r\n" if is_last else ""
    end = f"Date: {rfc822_formatted_time()}\r\nServer: {SERVER_SOFTWARE}\r\n{closing}\r\n"
    packed = [
        (to, f"{_STATUS_LINES[status]}{lines}Content-Length: {len(body)}\r\n{end}".encode() + body)
        for to, status, lines, body in responses
    ]
    for connection, response in packed:
        connection._send(response, is_last=is_last)


def header_lines(headers: Mapping[str, str]) -> str:
    """*headers* as `respond` takes them."""
    return "".join([f"{name}: {value}\r\n" for name, value in headers.items()])


def _pattern_of(message: RawRequestMessage) -> object:
    deciding = [(name, value) for name, value in message.raw_headers if name.lower() in DECIDING]
    return message.method, message.path, message.version, message.should_close, deciding
