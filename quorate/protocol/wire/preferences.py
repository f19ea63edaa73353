"""The `Prefer` header (RFC 7240). Calls over a WebSocket can carry the same preferences."""

from __future__ import annotations

import re
from collections.abc import Mapping

from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS

MINIMAL = "return=minimal"  # Asks the node not to return the full task in its response.
_WAIT = re.compile(r"(?:^|[,;\s])wait\s*=\s*\"?(\d{1,9}(?:\.\d{1,9})?)", re.IGNORECASE)


def preferring_wait(extras: Mapping[str, object], seconds: float) -> Mapping[str, object]:
    """Add the preference `wait=SECONDS` to the call options *extras*.

    Nothing is added if the node's own timeout is at most *seconds* anyway.
    """
    if seconds >= PROPOSE_TIMEOUT_SECONDS:
        return extras
    preferences = [extras["prefer"]] if "prefer" in extras else []
    return {**extras, "prefer": ", ".join(map(str, [*preferences, f"wait={seconds:.3f}"]))}


def preferred_wait(preferences: str) -> float | None:
    """Return how many seconds the client wants to wait.

    Fractions are accepted, although RFC 7240 allows only integers.
    """
    match = _WAIT.search(preferences)
    return None if match is None else float(match[1])
