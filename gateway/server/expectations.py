"""The header `Expect` (RFC 9110, §10.1.1): `100 Continue` is sent when the body is first read.

aiohttp must not send it, because it would do so before any check of the request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import HttpVersion11, hdrs, web
from aiohttp.http import RawRequestMessage

from quorate.gateway.schema.problems import Problem

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
RequestFactory = Callable[..., web.BaseRequest]

_CONTINUE = "100-continue"
_DEFERRED = ""  # Replaces `100-continue`, because aiohttp ignores an empty header.


def deferring(factory: RequestFactory) -> RequestFactory:
    """Wrap *factory*, so that aiohttp leaves `100 Continue` to `ask_for_body`."""

    def make(message: RawRequestMessage, *others: Any) -> web.BaseRequest:
        if message.headers.get(hdrs.EXPECT, "").lower() == _CONTINUE:
            headers = message.headers.copy()
            headers[hdrs.EXPECT] = _DEFERRED
            message = message._replace(headers=type(message.headers)(headers))
        return factory(message, *others)

    return make


def expecting(handler: Handler) -> Handler:
    """Wrap *handler* to refuse other expectations, and to close after a body that was not sent."""

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        expected = request.headers.get(hdrs.EXPECT)
        if expected is None:
            return await handler(request)
        if expected == _DEFERRED:
            response = await handler(request)
        else:
            detail = f"Expect: {expected[:64]!a} is not supported, only {_CONTINUE}"
            response = Problem("expectation_failed", detail).response()
        if not request.content.is_eof():  # The next request would be taken for the body.
            response.force_close()
        return response

    return handle


def ask_for_body(request: web.BaseRequest) -> None:
    """Send `100 Continue`, if the client waits for it."""
    if hdrs.EXPECT in request.headers and request.version == HttpVersion11 and request.transport:
        request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
