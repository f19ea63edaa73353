"""Says how far a node has caught up, for `quorate doctor` and `quorate cluster`. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.client.failover import Object

BEHIND_ENTRIES = 10_000


def progress(view: Object, views: Iterable[Object]) -> str | None:
    """How far the node with this view has come; None if it is not catching up from a leader."""
    leader = next((other for other in views if is_led_by(view, other)), None)
    if leader is None:
        return None
    if (received := view["received_bytes"]) is not None:
        total = max(received, leader["stored_bytes"])
        return f"has received {received / 1e6:,.1f} of about {total / 1e6:,.1f} MB"
    member = next((entry for entry in leader["members"] if entry["id"] == view["node_id"]), None)
    applied, committed = view["applied_index"], leader["commit_index"]
    if committed - applied > BEHIND_ENTRIES or (member and member["new_disk"]):
        return f"has the log up to entry {applied:,} of {committed:,}"
    return None


def is_led_by(view: Object, other: Object) -> bool:
    """Whether *other* is the leader's view. A node that receives a snapshot may know no leader."""
    id_ = other["node_id"]
    if view["leader"] or view["received_bytes"] is None:
        return bool(view["leader"] == id_)
    is_reachable = any(member["reachable"] for member in view["members"] if member["id"] == id_)
    return other["leader"] == id_ and is_reachable
