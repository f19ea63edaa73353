"""Events as clients get them."""

from __future__ import annotations

from quorate.base.values.events import Event
from quorate.gateway.schema import positions
from quorate.protocol import types
from quorate.protocol.wire import timestamps

_ENTRY_FIELDS = ("position", "index", "term", "time", "date")


def serialize_event(event: Event, cluster_prefix: str, date_ms: int | None) -> types.Event:
    """Convert an event to its API form. Fields that do not apply are null.

    `time` is cluster time, in milliseconds.
    """
    return {
        "position": positions.format_position(event.position, cluster_prefix),
        "index": event.index,
        "term": event.term,
        "time": event.time_ms,
        "date": timestamps.format_ms(date_ms),
        "kind": event.kind,
        "task_id": event.task_id,
        "queue": event.queue,
        "status": event.status,
        "worker_id": event.worker_id,
        "lease_token": event.lease_token,
        "attempt": event.attempt,
        "error": event.error,
        "step": event.step,
        "key": event.key,
        "node": event.node,
        "schedule": event.schedule,
        "by": event.by,
    }


def serialize_in_entry(event: Event) -> dict[str, object]:
    """An event without its log entry's fields."""
    fields = serialize_event(event, "", None)
    return {name: value for name, value in fields.items() if name not in _ENTRY_FIELDS}
