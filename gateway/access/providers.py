"""A node's requests to an OpenID Connect provider: for its keys, and for the tokens of a login.

Nothing in a token decides where a request goes. Keys come only from a host that the tokens file
names, and redirects are not followed. However many callers ask, fetches are `PAUSE_SECONDS` apart.
"""

from __future__ import annotations

import asyncio
import base64
import json
import logging
import math
from collections.abc import Callable, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote_plus, urlencode, urlsplit

import aiohttp

from quorate.base.errors import ConfigurationError
from quorate.client.credentials import CA_FILE, Credentials
from quorate.client.send_once import SentOnce, why_not
from quorate.gateway.access.callers import REALM
from quorate.gateway.access.issuers import Issuer, Login, Source, as_list, checked_url
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire.saved_text import text_of

if TYPE_CHECKING:
    from quorate.protocol import types

Object = dict[str, Any]

WAIT_SECONDS = 2.0  # Requests wait for a fetch until it is this old. Clients wait 3 seconds.
REQUEST_SECONDS = 5.0
PAUSE_SECONDS = 10.0  # From the start of one fetch to that of the next.
FRESH_SECONDS = 300.0  # After this time, a node notices that a key was withdrawn.
LOGINS_MAX = 16  # Concurrent logins, which need no token.
RESPONSE_BYTES_MAX = 1 << 20
_BASIC, _POST = "client_secret_basic", "client_secret_post"

_log = logging.getLogger(__name__)


class _Failed(Exception):
    """The provider gave no usable response."""


class Endpoints(NamedTuple):
    """Where people log in, and where and how their codes are redeemed."""

    authorization: str
    token: str
    method: str  # How a client sends its secret.
    sends_iss: bool  # Whether the provider promises to name itself with each code (RFC 9207).


class Provider:
    """What a node knows of one issuer. It is kept while the provider is down."""

    def __init__(self, issuer: Issuer, on_withdrawn: Callable[[], None]) -> None:
        """*on_withdrawn* is called when a key is no longer valid."""
        self.issuer = issuer
        self.keys: list[Object] = []  # As in RFC 7517.
        self.is_reachable = False  # Whether the last fetch has succeeded, and no other is late.
        self.has_failed = False  # Whether the last fetch has failed. There may have been none.
        self.fetching: asyncio.Task[None] | None = None
        self._on_withdrawn = on_withdrawn
        self._endpoints: Endpoints | None = None
        self._began_at = -math.inf  # When the last fetch began, by the event loop's clock.
        self._logins = 0  # In progress.
        # Until when refusals are not logged, by whether the OAuth client's settings are at fault.
        self._quiet_until: dict[bool, float] = {}

    def fetch_if_old(self) -> None:
        """Begin to fetch the keys, if that is due."""
        self._fetch_after(FRESH_SECONDS if self.is_reachable else PAUSE_SECONDS)

    async def refetch_keys(self) -> None:
        """Fetch the keys unless that has just been done, and wait briefly for them."""
        self._fetch_after(PAUSE_SECONDS)
        if self.fetching is not None and not self.fetching.done():
            left = self._began_at + WAIT_SECONDS - asyncio.get_running_loop().time()
            _, late = await asyncio.wait([self.fetching], timeout=max(0, left))
            if late:
                self.is_reachable = False

    async def login_page(self, login: Login) -> types.Issuer:
        """The address of the provider's login page, without what differs for each login.

        Raises:
            Problem: 503.
        """
        endpoints = await self._known_endpoints()
        url = endpoints.authorization
        query = {**login.parameters, "response_type": "code", "client_id": login.client_id}
        return {
            "url": self.issuer.source.url,
            "authorization_url": f"{url}{'&' if '?' in url else '?'}{urlencode(query)}",
            "sends_iss": endpoints.sends_iss,
        }

    async def redeem(self, login: Login, form: Mapping[str, str]) -> Object:
        """Send a code or a refresh token to the token endpoint, and return its response.

        Raises:
            Problem: 401 if the provider refuses it, 429, or 503.
        """
        endpoints = await self._known_endpoints()
        if self._logins >= LOGINS_MAX:
            raise Problem("overloaded", f"{LOGINS_MAX} logins are in progress, which is the limit")
        self._logins += 1
        try:
            headers, fields = _client_credentials(login, endpoints.method)
            status, response = await self._request(endpoints.token, headers, {**form, **fields})
        except _Failed as error:
            _log.warning(
                "a login or renewal with the issuer %s has failed: %s", self.issuer.name, error
            )
            raise self.unavailable("cannot log in") from None
        finally:
            self._logins -= 1
        if status != HTTPStatus.OK:
            raise self._refusal(login, endpoints.method, status, response)
        return response

    def unavailable(self, what: str) -> Problem:
        """The error for a request that needs the provider. Only the log has the details."""
        reason = f"the issuer {self.issuer.name} gives the node no usable answer"
        return Problem(
            "issuer_unavailable",
            f"{what}: {reason}; the node's log says why",
            headers={"WWW-Authenticate": f'Bearer error_description="cannot be checked: {reason}"'},
        )

    def _refusal(self, login: Login, method: str, status: int, response: Object) -> Problem:
        """The error for a refused login. Anybody can cause one, so its logging is rate-limited."""
        parts = filter(None, map(response.get, ("error", "error_description")))
        message = ": ".join(map(str, parts)) or f"HTTP {status}"
        why = f"the issuer {self.issuer.name} says {message!r:.400}"
        is_client_fault = status == HTTPStatus.UNAUTHORIZED or any(
            word in message for word in ("invalid_client", "unauthorized_client", "client_secret")
        )
        if is_client_fault:
            proof = f"the secret in client_secret_file, as {method}"
            if login.secret_file is None:
                proof = "no secret, because the issuer has no client_secret_file"
            why += f"; the node has sent the client_id {login.client_id!r} and {proof}"
        now = asyncio.get_running_loop().time()
        if now >= self._quiet_until.get(is_client_fault, now):
            self._quiet_until[is_client_fault] = now + PAUSE_SECONDS
            _log.warning("a login or renewal has failed: %s", why)
        return refused_login(why)

    async def _known_endpoints(self) -> Endpoints:
        if self._endpoints is None:
            await self.refetch_keys()
        if self._endpoints is None:
            raise self.unavailable("cannot log in")
        return self._endpoints

    def _fetch_after(self, seconds: float) -> None:
        now = asyncio.get_running_loop().time()
        if now >= self._began_at + seconds and (self.fetching is None or self.fetching.done()):
            self._began_at = now
            self.fetching = asyncio.create_task(self._fetch())

    async def _fetch(self) -> None:
        source = self.issuer.source
        name = self.issuer.name
        try:
            if source.keys_url is None:
                await self._fetch_keys(_same_host_keys_url(source, await self._discover()))
            else:
                await self._fetch_keys(source.keys_url)
                if self.issuer.login is not None:
                    await self._discover()
        except (_Failed, ConfigurationError) as error:
            self.is_reachable, self.has_failed = False, True
            effect = "known keys stay valid" if self.keys else "its tokens are refused meanwhile"
            _log.warning("cannot use the issuer %s: %s; %s", name, error, effect)
        else:
            self.is_reachable, self.has_failed = True, False

    async def _discover(self) -> Object:
        """Read the provider's description (OpenID Connect Discovery 1.0, §4)."""
        source = self.issuer.source
        url = f"{(source.internal_url or source.url).rstrip('/')}/.well-known/openid-configuration"
        description = await self._get(url)
        issuer_url = description.get("issuer")
        if issuer_url is None:
            raise _Failed(f"{url} has no description of a provider, so the url may be wrong")
        if issuer_url != source.url and source.internal_url is not None:
            raise _Failed(
                f"at its internal_url it calls itself {issuer_url!r:.200}, but its url is"
                f" {source.url!r}: correct the url, or give the provider a fixed public address"
            )
        if issuer_url != source.url:
            raise _Failed(f"its url must be exactly {issuer_url!r:.200}, not {source.url!r}")
        if self.issuer.login is not None:
            self._endpoints = _endpoints_in(source, description)
        return description

    async def _fetch_keys(self, url: str) -> None:
        listed = (await self._get(url)).get("keys")
        if not isinstance(listed, list):
            raise _Failed(f"{url} has no list of keys")
        before = self.keys
        # Keys with the use "enc" are for encryption, and sign no tokens.
        self.keys = [key for key in listed if isinstance(key, dict) and key.get("use") != "enc"]
        if any(key not in self.keys for key in before):
            self._on_withdrawn()

    async def _get(self, url: str) -> Object:
        path = self.issuer.source.token_file
        headers = {} if path is None else {"Authorization": f"Bearer {_secret_in(path)}"}
        status, response = await self._request(url, headers)
        if status != HTTPStatus.OK:
            note = ", and nodes follow no redirects" if 300 <= status < 400 else ""
            raise _Failed(f"{url} answered with HTTP {status}{note}")
        return response

    async def _request(
        self, url: str, headers: Mapping[str, str], form: Mapping[str, str] | None = None
    ) -> tuple[int, Object]:
        """The response's status and JSON object. Any other body counts as an empty object."""
        ca_file = self.issuer.source.ca_file
        content = bytearray()
        try:
            tls = Credentials(ca_file=None if ca_file is None else str(ca_file)).tls
            async with (
                asyncio.timeout(REQUEST_SECONDS),
                aiohttp.ClientSession(response_class=SentOnce) as session,
                session.request(
                    "GET" if form is None else "POST",
                    url,
                    headers=headers,
                    data=form,
                    ssl=tls,
                    proxy=self.issuer.source.proxy,
                    allow_redirects=False,
                ) as response,
            ):
                async for piece in response.content.iter_any():
                    content += piece
                    if len(content) > RESPONSE_BYTES_MAX:
                        raise _Failed(f"{url} sends more than {RESPONSE_BYTES_MAX:,} bytes")
        except (aiohttp.ClientError, OSError, ValueError, ConfigurationError) as error:
            raise _Failed(f"{url}: {_describe_failure(self.issuer.source, error)}") from None
        if response.status >= HTTPStatus.TOO_MANY_REQUESTS:  # Or a 5xx. Neither is a refusal.
            raise _Failed(f"{url} answered with HTTP {response.status}")
        try:
            body = json.loads(content)
        except (ValueError, RecursionError):
            body = None
        return response.status, body if isinstance(body, dict) else {}


def refused_login(why: str) -> Problem:
    """The error for a login or renewal that cannot succeed if it is repeated."""
    headers = {"WWW-Authenticate": REALM}
    return Problem("unauthorized", f"the login was refused: {why}", headers=headers)


def _endpoints_in(source: Source, description: Object) -> Endpoints:
    field = "authorization_endpoint"
    is_local = urlsplit(source.url).scheme == "http"
    methods = as_list(description.get("token_endpoint_auth_methods_supported"))
    return Endpoints(
        authorization=checked_url(field, description.get(field), allows_loopback=is_local),
        token=_endpoint_url(source, description, "token_endpoint"),
        method=_POST if _POST in methods and _BASIC not in methods else _BASIC,
        sends_iss=description.get("authorization_response_iss_parameter_supported") is True,
    )


def _endpoint_url(source: Source, description: Object, field: str) -> str:
    """The URL in *field*. If it is on the issuer's host, it is rewritten to `internal_url`."""
    public, internal = source.url, source.internal_url or source.url
    url = description.get(field)
    # Replace the issuer's whole URL if possible, and otherwise only its scheme and host.
    for start_of in (_with_final_slash, _root_of):
        if isinstance(url, str) and url.startswith(start_of(public)):
            url = start_of(internal) + url.removeprefix(start_of(public))
            break
    return checked_url(field, url, allows_loopback=urlsplit(internal).scheme == "http")


def _with_final_slash(url: str) -> str:
    return f"{url.rstrip('/')}/"


def _root_of(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}/"


def _describe_failure(source: Source, error: Exception) -> str:
    """Explain *error* without quoting the proxy's URL, which may have a password."""
    if isinstance(error, aiohttp.InvalidURL):
        return "this URL or that of the proxy is invalid"
    reason = why_not(error, seconds=REQUEST_SECONDS).replace(CA_FILE, "ca_file")
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"the proxy answered with HTTP {error.status}"
    if isinstance(error, aiohttp.ClientSSLError) or not isinstance(error, OSError):
        return reason
    if source.proxy is not None:
        return f"the connection through its proxy has failed: {reason}"
    if source.internal_url is not None:
        return f"{reason} (it has an internal_url)"
    return (
        f"{reason} (if nodes need a proxy or another address for it, set proxy or internal_url;"
        " they ignore HTTPS_PROXY)"
    )


def _same_host_keys_url(source: Source, description: Object) -> str:
    keys_url = _endpoint_url(source, description, "jwks_uri")
    if _root_of(keys_url) != _root_of(source.internal_url or source.url):
        raise _Failed(
            f"it keeps its keys on another host: if you trust {keys_url:.200}, set it as keys_url"
        )
    return keys_url


def _client_credentials(login: Login, method: str) -> tuple[dict[str, str], dict[str, str]]:
    """Headers and fields (RFC 6749, §2.3.1). Okta refuses a client that names itself in both."""
    if login.secret_file is None:
        return {}, {"client_id": login.client_id}
    secret = _secret_in(login.secret_file)
    if method == _POST:
        return {}, {"client_id": login.client_id, "client_secret": secret}
    pair = f"{quote_plus(login.client_id)}:{quote_plus(secret)}"
    return {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}, {}


def _secret_in(path: Path) -> str:
    try:
        return text_of(path.read_bytes(), "replace").strip()
    except OSError as error:
        raise _Failed(f"{path} cannot be read: {error.strerror}") from None
