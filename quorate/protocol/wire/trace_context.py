"""The W3C trace context of a submission: the headers `traceparent`, `tracestate` and `baggage`.

They are stored in one string. A space precedes the `tracestate`, and a line break the `baggage`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from quorate.protocol.wire.headers import listed

# The W3C standard says that at least 512 characters should be propagated (§3.3.1.5).
_TRACESTATE_CHARACTERS_MAX = 512
_TRACESTATE_ITEMS_MAX = 32
_BAGGAGE_CHARACTERS_MAX = 1_024  # The nodes keep it in memory for each waiting task.
_BAGGAGE_ITEMS_MAX = 64
_LONG_ITEM_CHARACTERS = 128  # Longer members are the first to be dropped.
_ITEM = re.compile(r"[!-<>-~]+=[ -~]+")
_NO_TRACE, _NO_SPAN = "0" * 32, "0" * 16
_SHAPE = f"00-{_NO_TRACE}-{_NO_SPAN}-00".encode()
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789abcdef", b"0" * 15)


def read(headers: Mapping[str, str]) -> str | None:
    """Return the request's trace context in the form that is stored with the task.

    A malformed header is ignored, as the standard demands (§3.2, §3.3).
    """
    parent = headers.get("traceparent", "")
    # Check the format by turning each hex digit into 0. A regular expression takes twice as long.
    if not parent.isascii() or parent.encode().translate(_DIGITS_TO_ZERO) != _SHAPE:
        return None
    # The version ff is invalid, and so is a trace id or a span id of only zeros.
    if parent >= "ff" or _NO_TRACE in parent or parent[36:52] == _NO_SPAN:
        return None
    stored = parent
    if "tracestate" in headers:
        header = listed(headers, "tracestate")
        if state := _fitting(header, _TRACESTATE_ITEMS_MAX, _TRACESTATE_CHARACTERS_MAX):
            stored += f" {state}"
    if "baggage" in headers:
        header = listed(headers, "baggage")
        if baggage := _fitting(header, _BAGGAGE_ITEMS_MAX, _BAGGAGE_CHARACTERS_MAX):
            stored += f"\n{baggage}"
    return stored


def carrier(stored: str) -> dict[str, str]:
    """Return a stored trace context as headers."""
    parent, state = parts(stored)
    return {"traceparent": parent, "tracestate": state or ""}


def parts(stored: str) -> tuple[str, str | None]:
    """The `traceparent` and the `tracestate` of a stored trace context."""
    parent, _, state = stored.partition("\n")[0].partition(" ")
    return parent, state or None


def baggage_of(stored: str) -> str:
    """The `baggage` of a stored trace context. It may be empty."""
    return stored.partition("\n")[2]


def _fitting(header: str, items_max: int, characters_max: int) -> str:
    """Return the valid members of a header, as many as fit (§3.3.1.5)."""
    stripped = (item.strip(" \t") for item in header.split(","))
    items = [item for item in stripped if _ITEM.fullmatch(item)][:items_max]
    while len(state := ",".join(items)) > characters_max:
        long = [n for n, item in enumerate(items) if len(item) > _LONG_ITEM_CHARACTERS]
        del items[long[-1] if long else -1]
    return state
