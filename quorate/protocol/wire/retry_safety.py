"""When a request can be repeated safely if the outcome of the first one is unknown.

A request is safe to repeat if the second one changes nothing more and gets the same reply, or a
refusal that means the same. For example, a repeated `release` is refused because the lease is gone,
which is what the caller wanted. Every client imports this module, so it must not import any large
modules.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum


class RetrySafety(StrEnum):
    """The condition under which a request is safe to retry."""

    ALWAYS = "always"  # The request only reads, or identifies exactly what it changes.
    IF_NAMED = "if named"  # Only if the request has an id or idempotency key.
    IF_ALL_NAMED = "if all named"  # Only if each task of the batch has an id or key.
    NEVER = "never"

    def allows(self, body: object) -> bool:
        """Whether a request with this body can be repeated."""
        match self:
            case RetrySafety.IF_NAMED:
                return _is_named(body)
            case RetrySafety.IF_ALL_NAMED:
                tasks = body.get("tasks") if isinstance(body, Mapping) else None
                return isinstance(tasks, list) and all(map(_is_named, tasks))
            case _:
                return self is RetrySafety.ALWAYS


def _is_named(item: object) -> bool:
    return isinstance(item, Mapping) and bool(item.get("id") or item.get("idempotency_key"))
