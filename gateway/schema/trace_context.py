"""The W3C trace context of a submission: the headers `traceparent` and `tracestate`.

Both are stored in one string, with a space between them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

# The first state machine version in which all nodes can split a stored trace context into
# `traceparent` and `tracestate`.
TRACESTATE_FROM = 3
# The W3C standard says that at least 512 characters should be propagated (§3.3.1.5).
_TRACESTATE_CHARACTERS_MAX = 512
_TRACEPARENT = re.compile(
    r"(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}"
)


def read(headers: Mapping[str, str], rules: int) -> str | None:
    """Return the request's trace context in the form that is stored with the task.

    *rules* is the state machine version that the cluster currently uses.

    A malformed header is ignored, as the standard demands (§3.2, §3.3).
    """
    parent = headers.get("traceparent", "")
    if not _TRACEPARENT.fullmatch(parent):
        return None
    state = headers.get("tracestate", "").strip()
    is_valid = "=" in state and state.isascii() and state.isprintable()
    if rules < TRACESTATE_FROM or not is_valid or len(state) > _TRACESTATE_CHARACTERS_MAX:
        return parent
    return f"{parent} {state}"


def parts(stored: str) -> tuple[str, str | None]:
    """The `traceparent` and the `tracestate` of a stored trace context."""
    parent, _, state = stored.partition(" ")
    return parent, state or None
