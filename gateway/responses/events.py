"""Events as clients get them."""

from __future__ import annotations

from quorate.cluster.constants import KEY_EVENT_KINDS
from quorate.cluster.state_machine.events import Event
from quorate.gateway.schema import positions
from quorate.protocol import types
from quorate.protocol.wire import timestamps

_OF_THE_ENTRY = ("position", "index", "term", "time", "date")


def serialize_event(happened: Event, cluster_prefix: str, date_ms: int | None) -> types.Event:
    """Convert an event to its API form. Fields that do not apply are null.

    `time` is cluster time, in milliseconds.
    """
    is_step, is_key = happened.kind in ("step", "woken"), happened.kind in KEY_EVENT_KINDS
    return {
        "position": positions.written(happened.position, cluster_prefix),
        "index": happened.index,
        "term": happened.term,
        "time": happened.time_ms,
        "date": timestamps.format_ms(date_ms),
        "kind": happened.kind,
        "task_id": happened.task_id,
        "queue": happened.queue,
        "status": happened.status,
        "worker_id": happened.worker_id,
        "lease_token": happened.lease_token,
        "attempt": happened.attempt,
        "error": None if is_step or is_key else happened.error,
        "step": happened.error if is_step else None,
        "key": happened.error if is_key else None,
        "node": happened.node,
        "schedule": happened.schedule,
        "by": happened.by,
    }


def serialize_in_entry(happened: Event) -> dict[str, object]:
    """An event without its log entry's fields. Older readers expect a step or key in `error`."""
    shown = {**serialize_event(happened, "", None), "error": happened.error}
    return {name: value for name, value in shown.items() if name not in _OF_THE_ENTRY}
