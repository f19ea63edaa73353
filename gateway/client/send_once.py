"""Failed HTTP requests: stop aiohttp's client from retrying them, and say why they failed.

When a connection closes without a response, aiohttp resends a GET, PUT or DELETE automatically. If
the second attempt cannot connect, the caller sees only that error, and wrongly assumes that the
request was never sent.
"""

from __future__ import annotations

import os

import aiohttp

_UNAUTHORIZED = 401
_UNAVAILABLE = 503


class AnswerNotReceived(aiohttp.ClientConnectionError):
    """The connection closed before a response arrived. The server may have executed the request."""


async def send_once(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Send *request* once. Every `ClientSession` in Quorate has this among its `middlewares`.

    Raises:
        aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError: the request was not sent.
        AnswerNotReceived: the request may have been sent. aiohttp does not retry after this error.
    """
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
        raise AnswerNotReceived(reason) from error


def is_unauthorized(error: BaseException) -> bool:
    """Whether the server refused the connection because it needs a valid token."""
    return isinstance(error, aiohttp.ClientResponseError) and error.status == _UNAUTHORIZED


def why_not(error: BaseException, *, seconds: float) -> str:
    """Say why a connection or request failed; *seconds* is the timeout that it had."""
    if isinstance(error, TimeoutError):
        return f"timed out after {seconds:g} seconds"
    if isinstance(error, aiohttp.WSServerHandshakeError) and error.status == _UNAVAILABLE:
        return "it answered with HTTP 503: it is starting or stopping, or has too many clients"
    if is_unauthorized(error):
        return "it needs a valid token: set QUORATE_TOKEN, or pass the token to the client"
    if isinstance(error, aiohttp.WSServerHandshakeError):
        # Callers retry even after a 404: a proxy may send one while its nodes start.
        return (
            f"it answered with HTTP {error.status} and did not open a WebSocket:"
            " it is not a node, or a proxy does not forward WebSockets"
        )
    if isinstance(error, aiohttp.ClientResponseError):
        return f"it answered with HTTP {error.status}"
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return "the host name cannot be resolved"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"its certificate is not trusted: {error.certificate_error}"
    if isinstance(error, aiohttp.ClientConnectorSSLError):
        return "the TLS handshake failed: should the URL begin with http://?"
    if isinstance(error, OSError) and error.errno is not None:
        return os.strerror(error.errno).lower()
    return str(error) or type(error).__name__
