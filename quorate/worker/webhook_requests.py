"""Sends one request to the receiver of a webhook.

Nothing that it returns or raises has the address, a header's value, or text from the receiver.
"""

from __future__ import annotations

import asyncio
import os
import re
import ssl
import urllib.request
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

import aiohttp
from aiohttp.helpers import netrc_from_env

from quorate.client.send_once import SentOnce
from quorate.worker.retry import retry_after_seconds

# Limits for a response. A success that exceeds them counts as a failure, so they are generous.
HEADER_BYTES_MAX = 64 << 10
HEADERS_MAX = 512

_DEFAULT_HEADERS = {"content-type": "application/json", "user-agent": "Quorate"}
_FIXED_HEADER = re.compile("webhook-(id|timestamp|signature)|content-length|transfer-encoding")
_HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)  # RFC 9110, §5.1.


class Response(NamedTuple):
    """The receiver's status. If there is none, the status is 0."""

    status: int
    reason: str
    retry_after_seconds: float | None = None


class Endpoint:
    """A URL with its headers. As attributes, they stay out of error reports that show locals."""

    def __init__(self, name: str, url: str, headers: Mapping[str, str]) -> None:
        """Raise `TypeError` or `ValueError` if an argument of the webhook *name* is invalid."""
        if not _is_address(url):
            raise ValueError(f"url of the webhook {name!r} must be an http:// or https:// address")
        self._url = url
        self._headers = _DEFAULT_HEADERS | _checked(f"headers of the webhook {name!r}", headers)
        if "authorization" in self._headers and "@" in urlsplit(url).netloc:
            raise ValueError(f"the webhook {name!r} has a login in both url and headers: keep one")

    async def post(self, body: bytes, headers: dict[str, str], timeout_seconds: float) -> Response:
        """Return the response, or why there is none. An exception would chain that of aiohttp."""
        try:
            async with asyncio.timeout(timeout_seconds):
                return await self._post(body, headers)
        except TimeoutError:
            reason = f"the receiver did not answer within {timeout_seconds:g} s"
        except aiohttp.ClientConnectorCertificateError:
            reason = "the receiver's certificate is not trusted, has expired or is for another host"
        except aiohttp.ClientConnectorDNSError:
            reason = "the host name was not found"
        except aiohttp.ClientProxyConnectionError as error:
            reason = f"the proxy cannot be reached: {_cause_of(error)}"
        except aiohttp.ClientHttpProxyError as error:
            reason = f"the proxy answered with the status {error.status}"
        except Exception as error:  # noqa: BLE001 - Any message may contain the address.
            reason = f"the request failed: {_cause_of(error)}"
        return Response(0, reason)

    async def _post(self, body: bytes, headers: dict[str, str]) -> Response:
        url, proxy = await asyncio.to_thread(self._route)
        async with (
            _session() as http,
            http.post(
                url, data=body, headers=self._headers | headers, proxy=proxy, allow_redirects=False
            ) as response,
        ):
            reason = f"the receiver answered with the status {response.status}"
            return Response(response.status, reason, retry_after_seconds(response.headers))

    def _route(self) -> tuple[str, str | None]:
        """The address and its proxy, with their logins.

        aiohttp's `trust_env` would fail on a proxy without a scheme, and give the `default` login
        of `.netrc` to every receiver.
        """
        parts = urlsplit(self._url)
        url = self._url if "authorization" in self._headers else _with_login(self._url)
        proxy = urllib.request.getproxies().get(parts.scheme)
        hosts = (parts.hostname or "", parts.netloc.rpartition("@")[2])
        if not proxy or any(map(urllib.request.proxy_bypass, hosts)):
            return url, None
        return url, _with_login(proxy if "://" in proxy else f"http://{proxy}", "default")


def _with_login(url: str, other_entry: str = "") -> str:
    """Unless *url* has a login, add the one that `.netrc` has for its host or in *other_entry*."""
    parts, file = urlsplit(url), netrc_from_env()
    entry = file and (file.hosts.get(parts.hostname or "") or file.hosts.get(other_entry))
    if not entry or "@" in parts.netloc:
        return url
    login, account, secret = entry
    user, password = (quote(part or "", safe="") for part in (login or account, secret))
    return parts._replace(netloc=f"{user}:{password}@{parts.netloc}").geturl()


def _session() -> aiohttp.ClientSession:
    limits: dict[str, Any] = dict.fromkeys(("max_line_size", "max_field_size"), HEADER_BYTES_MAX)
    if "_max_headers" in aiohttp.ClientSession.ATTRS:  # Older versions take any number.
        limits["max_headers"] = HEADERS_MAX
    http = aiohttp.ClientSession(
        cookie_jar=aiohttp.DummyCookieJar(),
        response_class=SentOnce,
        timeout=aiohttp.ClientTimeout(),  # Its default would shorten a long `timeout`.
        auto_decompress=False,  # The body is not read, so its encoding must not matter.
        **limits,
    )
    http.trace_configs.clear()  # Sentry and tracers add hooks that record the address.
    return http


def _cause_of(error: Exception) -> str:
    # The numbers of TLS errors are not those of the operating system.
    if isinstance(error, ssl.SSLError) or isinstance(error.__cause__, ssl.SSLError):
        return "TLS error"
    number = error.errno if isinstance(error, OSError) else None
    return os.strerror(number) if number else type(error).__name__


def _is_address(url: object) -> bool:
    if not isinstance(url, str) or url.split() != [url]:
        return False
    try:
        parts = urlsplit(url)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _checked(place: str, headers: object) -> dict[str, str]:
    """The headers with names in lower case. A value from a file loses its line break."""
    if not isinstance(headers, Mapping):
        raise TypeError(f"{place} must be a dict of strings, not {type(headers).__name__}")
    for number, (name, value) in enumerate(headers.items(), 1):
        if not isinstance(name, str) or not _HEADER_NAME.fullmatch(name):  # It may be a value.
            raise ValueError(f"{place}: name {number} must be a header's name, such as X-Api-Key")
        if _FIXED_HEADER.fullmatch(name.lower()):
            raise ValueError(f"{place}: {name} cannot be changed")
        if not isinstance(value, str) or not value.strip().isprintable():
            raise ValueError(f"{place}: the value of {name} must be a string of one line")
    return {name.lower(): value.strip() for name, value in headers.items()}
