"""Failed HTTP requests: stop aiohttp's client from retrying them, and say why they failed.

When a connection closes without a response, aiohttp resends a GET, PUT or DELETE automatically. If
the second attempt cannot connect, the caller sees only that error, and wrongly assumes that the
request was never sent.
"""

from __future__ import annotations

import re
from urllib.parse import unquote

import aiohttp
from aiohttp.connector import Connection

from quorate.base.system.sockets import reason_of
from quorate.client.credentials import CA_FILE, TOKEN

_UNAUTHORIZED = 401
_FORBIDDEN = 403
_UPGRADE_REQUIRED = 426
_UNAVAILABLE = 503
_REASON = re.compile(r'error_description="([\w :.+-]{1,200})"(?:, error_cause="([^"]*)")?')
_TOO_LARGE = frozenset({400, 431, 494})  # What servers answer to a long header.
_USUAL_HEADER_BYTES = 8_000
# OpenSSL's codes for a missing issuer or a self-signed certificate (`X509_V_ERR_…` in x509_vfy.h).
_UNKNOWN_ISSUER = frozenset({2, 18, 19, 20, 21})


class AnswerNotReceived(aiohttp.ClientConnectionError):
    """The connection closed before a response arrived. The server may have executed the request."""


class SentOnce(aiohttp.ClientResponse):
    """The `response_class` of every `ClientSession`. A middleware would need aiohttp 3.12.

    After `aiohttp.ClientConnectorError` or `aiohttp.ConnectionTimeoutError`, the request of such a
    session was not sent.
    """

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        """Wait for the head of the response.

        Raises:
            AnswerNotReceived: the request may have been sent. aiohttp does not retry after this.
        """
        try:
            return await super().start(connection)
        except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            raise AnswerNotReceived(reason) from error


def is_unauthorized(error: BaseException) -> bool:
    """Whether the server refused the connection because it needs a valid token with a role."""
    if not isinstance(error, aiohttp.ClientResponseError):
        return False
    is_of_token = error.headers is not None and "WWW-Authenticate" in error.headers
    return error.status == _UNAUTHORIZED or (error.status == _FORBIDDEN and is_of_token)


def why_not(error: BaseException, *, seconds: float) -> str:
    """Say why a connection or request failed; *seconds* is the timeout that it had."""
    if isinstance(error, TimeoutError):
        return f"timed out after {seconds:g} seconds"
    if isinstance(error, aiohttp.ClientResponseError):
        return _why_refused(error)
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return "the host name cannot be resolved"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return why_untrusted(error)
    if isinstance(error, aiohttp.ClientConnectorSSLError):
        return "the TLS handshake failed: should the URL begin with http://?"
    if isinstance(error, OSError) and error.errno is not None:
        return reason_of(error)
    return str(error) or type(error).__name__


def why_untrusted(error: aiohttp.ClientConnectorCertificateError) -> str:
    """Say why a server's certificate was refused."""
    cause = error.certificate_error
    reason = f"its certificate is not trusted: {getattr(cause, 'verify_message', cause)}"
    if getattr(cause, "verify_code", None) in _UNKNOWN_ISSUER:
        return f"{reason}; set {CA_FILE} to a file with the certificate of its authority"
    return reason


def _why_too_large(status: int, token: str) -> str | None:
    """The reason, if a response with this status is probably due to the size of *token*."""
    if status not in _TOO_LARGE or len(token) <= _USUAL_HEADER_BYTES:
        return None
    return (
        f"it answered with HTTP {status} to a token of {len(token):,} bytes: let the reverse proxy"
        " take longer headers (in nginx: large_client_header_buffers 4 32k)"
    )


def _why_refused(error: aiohttp.ClientResponseError) -> str:
    if error.headers and (found := _REASON.search(error.headers.get("WWW-Authenticate", ""))):
        cause = "".join(filter(str.isprintable, unquote(found[2] or "")))
        return f"it refused the token, which {found[1]}{': ' if cause else ''}{cause}"
    sent = error.request_info.headers.get("Authorization", "")
    if reason := _why_too_large(error.status, sent.removeprefix("Bearer ")):
        return reason
    if error.status == _UNAUTHORIZED:
        if sent.startswith("Bearer "):
            return (
                "it refused the token, which is mistyped, expired, revoked, or for another cluster"
            )
        return (
            f"it needs a valid token: set {TOKEN}, pass one to the client, or run `quorate login`"
        )
    if not isinstance(error, aiohttp.WSServerHandshakeError):
        return f"it answered with HTTP {error.status}"
    if error.status == _UNAVAILABLE:
        return "it answered with HTTP 503: it is starting or stopping, or has too many clients"
    if error.status in (502, 504):
        return f"its proxy answered with HTTP {error.status}: the node behind it is probably down"
    if error.status == _UPGRADE_REQUIRED:
        return (
            "it answered with HTTP 426: the node is too old for this client, or a proxy does not"
            " forward WebSockets"
        )
    # Callers retry even after a 404: a proxy may send one while its nodes start.
    return (
        f"it answered with HTTP {error.status} and did not open a WebSocket:"
        " it is not a node, or a proxy does not forward WebSockets"
    )
