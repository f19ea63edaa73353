"""Names and limits of HTTP headers, and reading a header that is spread over several lines."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

CLUSTER_ID = "Quorate-Cluster-Id"
HEADER_CHARACTERS_MAX = 8_190  # Of a header that a node keeps or passes on.
LINE_BYTES_MAX = 32 << 10  # The limit for one line of an HTTP header.
TOKEN_BYTES_MAX = 32_000  # Enough for 200 groups with names of 100 characters.


def listed(headers: Mapping[str, str], name: str) -> str:
    """Return all lines of the header *name* as one (RFC 9110, §5.3); empty if there is none.

    Items of the list that end beyond `HEADER_CHARACTERS_MAX` are left out.
    """
    if name not in headers or type(headers) is dict:  # A WebSocket call has no repeated names.
        return headers.get(name, "")
    lines: Any = headers
    joined = ",".join(lines.getall(name))
    if len(joined) <= HEADER_CHARACTERS_MAX:
        return joined
    return joined[: HEADER_CHARACTERS_MAX + 1].rpartition(",")[0]
