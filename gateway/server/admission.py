"""Decides whether and when a request may start, before it is routed.

`ConnectionLimit` limits how many clients are connected, so that the node has enough file
descriptors and memory for its own work. A client beyond the limit gets an error response, and is
then disconnected.

`StartLimit` limits how many requests start in one iteration of the event loop. If hundreds started
at once, a leader's heartbeats would be late, and the other nodes could elect a new leader.

`check_origin` refuses requests from other sites' web pages, which must not control a node. Browsers
do not prevent such requests: a page may send a cross-site write without a CORS preflight if the
request has no content type (Fetch standard). A page can also pose as the node's own site by DNS
rebinding. The check uses two headers that pages cannot forge: `Origin` names the page's site, and
`Host` names the target.

Programs other than browsers send no `Origin`, and their `Host` is the address that they were told
to connect to. If a reverse proxy runs on the same host, `Host` can be the proxy's public name. That
name must then be listed in `--allowed-hosts`, unless the node requires tokens: a page that poses as
the node has no token, because browsers store it under the name at which the user logged in.
"""

from __future__ import annotations

import asyncio
import functools
import ipaddress
import json
import logging
import sys
from collections.abc import Collection
from urllib.parse import urlsplit

from aiohttp import web

from quorate.gateway.schema.problems import CONTENT_TYPE, Problem

# How many connections over the limit are kept open so that their request can get an error response.
# If there are more, the oldest is closed.
REFUSALS_MAX = 64
LOG_SECONDS = 60.0  # The shortest time between two log lines about refused clients.
# Monitoring must work even if too many clients are connected.
_ALWAYS_SERVED = frozenset({"/livez", "/metrics"})
_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
STARTS_MAX = 64  # How many requests start in one iteration, which then takes about 30 ms.

_log = logging.getLogger(__name__)


class ConnectionLimit:
    """Counts the connections of one server. *reason* explains the limit in the log."""

    def __init__(self, connections_max: int = sys.maxsize, reason: str = "") -> None:
        self.connections_max = connections_max
        self._reason = reason
        self._accepted = 0
        self._surplus: dict[web.RequestHandler, None] = {}  # The oldest first.
        self._logged_at = float("-inf")

    def opened(self, connection: web.RequestHandler) -> None:
        """Count a new connection. If it is over the limit, it will only get an error response."""
        if self._accepted < self.connections_max:
            self._accepted += 1
            return
        self._log_refusal()
        self._surplus[connection] = None
        if len(self._surplus) > REFUSALS_MAX:
            oldest = next(iter(self._surplus))
            # Send the error before closing, because an unread request may have arrived.
            if oldest.transport is not None:
                oldest.transport.write(_raw_response(self._problem()))
            oldest.force_close()

    def closed(self, connection: web.RequestHandler) -> None:
        """Stop counting a connection that has ended."""
        if connection in self._surplus:
            del self._surplus[connection]
        else:
            self._accepted -= 1

    @property
    def has_capacity(self) -> bool:
        """Whether to invite clients to move here. Half of the limit is kept for other clients."""
        return 2 * self._accepted <= self.connections_max

    def is_surplus(self, request: web.Request) -> bool:
        """Whether *request* came on a connection beyond the limit."""
        return request.protocol in self._surplus

    def check(self, request: web.Request) -> None:
        """Refuse a request on a connection beyond the limit.

        Raises:
            Problem: `connections_full`; the request was not processed.
        """
        if self.is_surplus(request) and request.path not in _ALWAYS_SERVED:
            raise self._problem()

    def _problem(self) -> Problem:
        detail = f"{self.connections_max:,} clients are connected, which is the limit"
        return Problem("connections_full", f"{detail}: use another node")

    def _log_refusal(self) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._logged_at < LOG_SECONDS:
            return
        self._logged_at = now
        _log.warning(
            "refusing new connections: %s clients are connected, which is the limit (%s)",
            f"{self.connections_max:,}",
            self._reason,
        )


def _raw_response(problem: Problem) -> bytes:
    """Encode *problem* as a raw HTTP response, for a connection whose request was not read."""
    body = json.dumps(problem.body()).encode()
    headers = {
        **problem.headers,
        "Content-Type": CONTENT_TYPE,
        "Content-Length": str(len(body)),
        "Connection": "close",
    }
    lines = [f"HTTP/1.1 {problem.status} Service Unavailable"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    return "\r\n".join((*lines, "", "")).encode() + body


class StartLimit:
    """Counts the requests that have started in the current iteration of the event loop."""

    def __init__(self) -> None:
        self._started = 0

    async def wait(self) -> None:
        """Wait until the request may start: now or, if this iteration is full, in a later one."""
        while self._started >= STARTS_MAX:  # noqa: ASYNC110 - It waits only for the next iteration.
            await asyncio.sleep(0)
        if self._started == 0:
            asyncio.get_running_loop().call_soon(self._begin_again)
        self._started += 1

    def _begin_again(self) -> None:
        self._started = 0


def check_origin(request: web.Request, allowed_hosts: Collection[str] | None) -> None:
    """Refuse a request from another site's page.

    *allowed_hosts* are lower-case host names to accept in addition to `localhost` and loopback
    addresses. None accepts all names.

    Raises:
        Problem: `forbidden_host` or `forbidden_origin`; the request was not processed.
    """
    host = request.headers.get("Host", "")
    if _came_over_loopback(request) and not _is_allowed_host(_hostname(host), allowed_hosts):
        raise Problem(
            "forbidden_host",
            f"Host {host!r:.100} is not a loopback address: use localhost or 127.0.0.1, or"
            " start the node with this name in --allowed-hosts",
        )
    origin = request.headers.get("Origin")
    is_safe = request.method in _SAFE_METHODS and "Upgrade" not in request.headers
    if is_safe or origin is None:
        return
    # Handshakes of WebSockets are checked too: browsers let pages open them to any site.
    if _authority(origin).lower() != host.lower() or not host:
        raise Problem(
            "forbidden_origin",
            f"pages of {origin!r:.100} may not send requests to {host!r:.100}: a reverse proxy"
            " must forward the header Host, and its name must be in --allowed-hosts",
        )


def _came_over_loopback(request: web.Request) -> bool:
    name = request.transport.get_extra_info("sockname") if request.transport else None
    return name is not None and _is_loopback(str(name[0]))


def _is_allowed_host(name: str, allowed_hosts: Collection[str] | None) -> bool:
    return allowed_hosts is None or _is_loopback(name) or name.rstrip(".") in allowed_hosts


def _authority(origin: str) -> str:
    try:
        return urlsplit(origin).netloc
    except ValueError:
        return ""


@functools.lru_cache(maxsize=256)
def _hostname(host: str) -> str:
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""


@functools.lru_cache(maxsize=256)  # Nearly all requests have one of a few hosts.
def _is_loopback(name: str) -> bool:
    if name.lower().rstrip(".") == "localhost":
        return True
    try:
        return ipaddress.ip_address(name).is_loopback
    except ValueError:
        return False
