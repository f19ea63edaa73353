"""Decides from a request's path, headers and body whether the proxy may retry it on another node.

The rules are in `schema/retry_safety.py`.
"""

from __future__ import annotations

from multidict import CIMultiDictProxy

from quorate.gateway.resources.submissions import HEADER
from quorate.gateway.schema.bulk import decode_bulk
from quorate.gateway.schema.retry_safety import Retry, is_call_repeatable, retry_of
from quorate.gateway.wire.encoding import Format, Undecodable, decode


def is_request_repeatable(route: str, headers: CIMultiDictProxy[str], content: bytes) -> bool:
    """Whether an HTTP request can be repeated. Its body is decoded only if necessary."""
    retry = retry_of(route)
    if retry in {Retry.ALWAYS, Retry.NEVER}:
        return retry is Retry.ALWAYS
    if route == "submit" and HEADER in headers:
        return True
    media = headers.get("Content-Type", Format.JSON).partition(";")[0].strip().lower()
    try:
        if retry is Retry.IF_ALL_NAMED:
            return is_call_repeatable(route, decode_bulk(content, media, "tasks"))
        return is_call_repeatable(route, decode(content, Format(media)))
    except (Undecodable, ValueError):
        return False  # The node will reject the invalid body.
