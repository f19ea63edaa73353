"""Events as clients get them."""

from __future__ import annotations

from quorate.cluster.constants import KEY_EVENT_KINDS
from quorate.cluster.state_machine.events import Event
from quorate.gateway.schema import positions
from quorate.protocol import types
from quorate.protocol.wire import timestamps

_ENTRY_FIELDS = ("position", "index", "term", "time", "date")


def serialize_event(event: Event, cluster_prefix: str, date_ms: int | None) -> types.Event:
    """Convert an event to its API form. Fields that do not apply are null.

    `time` is cluster time, in milliseconds.
    """
    # These kinds have the name of the step or the key in `Event.error`.
    is_step, is_key = event.kind in ("step", "woken"), event.kind in KEY_EVENT_KINDS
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
        "error": None if is_step or is_key else event.error,
        "step": event.error if is_step else None,
        "key": event.error if is_key else None,
        "node": event.node,
        "schedule": event.schedule,
        "by": event.by,
    }


def serialize_in_entry(event: Event) -> dict[str, object]:
    """An event without its log entry's fields. A step or key is in `error` too."""
    fields = {**serialize_event(event, "", None), "error": event.error}
    return {name: value for name, value in fields.items() if name not in _ENTRY_FIELDS}
