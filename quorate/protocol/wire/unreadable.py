"""The result of a completed task whose real result could not be stored.

It is an object whose member `$unreadable` has the reason.
"""

from __future__ import annotations

UNREADABLE = "$unreadable"


def why_unreadable(result: object) -> str | None:
    """The reason, if *result* stands for one that could not be stored."""
    reason = result.get(UNREADABLE) if type(result) is dict else None
    return reason if type(reason) is str else None
