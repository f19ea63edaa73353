"""Decides from a request's path, headers and body whether the proxy may retry it on another node.

Each route declares the condition.
"""

from __future__ import annotations

from multidict import CIMultiDictProxy

from quorate.gateway.routing.resource import Route
from quorate.gateway.schema.bulk import decode_bulk
from quorate.gateway.submitting.submissions import HEADER
from quorate.protocol.wire.encoding import Format, Undecodable, decode
from quorate.protocol.wire.retry_safety import RetrySafety


def is_request_repeatable(
    route: Route | None, headers: CIMultiDictProxy[str], content: bytes
) -> bool:
    """Whether an HTTP request can be repeated. Its body is decoded only if necessary."""
    if route is None or route.retry is RetrySafety.NEVER:
        return False
    if route.retry is RetrySafety.ALWAYS or (route.name == "submit" and HEADER in headers):
        return True
    media = headers.get("Content-Type", Format.JSON).partition(";")[0].strip().lower()
    try:
        if route.retry is RetrySafety.IF_ALL_NAMED:
            return route.retry.allows(decode_bulk(content, media, "tasks"))
        return route.retry.allows(decode(content, Format(media)))
    except (Undecodable, ValueError):
        return False  # The node will reject the invalid body.
