"""Refuse requests from other sites' web pages: a browser on this host must not control a node.

Browsers let a page of another site send a write without a preflight if the request has no content
type (Fetch standard). The page can also pose as this site by DNS rebinding. Browsers name the
page's site in `Origin` and the target in `Host`; pages cannot forge either. Programs that are not
browsers send no `Origin`, and their `Host` is the address that they were given. Behind a reverse
proxy on this host, `Host` can be the proxy's public name, which must then be one of the allowed
hosts.
"""

from __future__ import annotations

import functools
import ipaddress
from collections.abc import Collection
from urllib.parse import urlsplit

from aiohttp import web

from quorate.gateway.schema.problems import Problem

_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})


def check(request: web.Request, allowed_hosts: Collection[str]) -> None:
    """Refuse a request from another site's page.

    *allowed_hosts* are names of this node, in lower case, besides those of the loopback address.

    Raises:
        Problem: `forbidden_host` or `forbidden_origin`; the request was not processed.
    """
    host = request.headers.get("Host", "")
    if _came_over_loopback(request) and not _is_known(_hostname(host), allowed_hosts):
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
            "forbidden_origin", f"pages of {origin!r:.100} may not send requests to {host!r:.100}"
        )


def _came_over_loopback(request: web.Request) -> bool:
    name = request.transport.get_extra_info("sockname") if request.transport else None
    return name is not None and _is_loopback(str(name[0]))


def _is_known(name: str, allowed_hosts: Collection[str]) -> bool:
    return _is_loopback(name) or name.rstrip(".") in allowed_hosts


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
