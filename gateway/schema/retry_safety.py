"""Which requests can be repeated safely when the outcome of the first one is unknown.

A request is safe to repeat if the second one changes nothing more and gets the same reply, or a
refusal that means the same. For example, a repeated `release` is refused because the lease is gone,
which is what the caller wanted. Clients and the proxy use the same table. Every client imports this
module, so it must not import any large modules.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum


class Retry(StrEnum):
    """The condition under which a request is safe to retry."""

    ALWAYS = "always"
    IF_NAMED = "if named"  # Only if the request has an id or idempotency key.
    IF_ALL_NAMED = "if all named"  # Only if each task of the batch has an id or key.
    NEVER = "never"


READS = frozenset(
    {
        *(
            "access",
            "task",
            "tasks",
            "failures",
            "task_events",
            "task_path",
            "dead_letters",
            "queues",
            "queue",
            "operation",
            "schedules",
            "schedule",
            "limits",
            "limit",
        ),
        *("workers", "worker", "health", "livez", "readyz"),
        *("cluster", "cluster_log", "cluster_history", "nodes"),
    }
)
# These requests are idempotent, because each one identifies exactly what it changes.
_NAMED = frozenset(
    {
        *("cancel", "complete", "fail", "release", "progress", "pause_queue", "resume_queue"),
        *("put_schedule", "pause_schedule", "resume_schedule", "set_queue", "set_limit"),
        *("lease", "heartbeat", "leave", "drain", "upgrade_cluster", "continue_without"),
    }
)
_RETRIES = {
    **dict.fromkeys(READS | _NAMED, Retry.ALWAYS),
    **dict.fromkeys(("submit", "register", "run_schedule"), Retry.IF_NAMED),
    **dict.fromkeys(("retry_tasks", "cancel_tasks", "delete_tasks"), Retry.IF_NAMED),
    "submit_batch": Retry.IF_ALL_NAMED,
}


def retry_of(route: str) -> Retry:
    """Return the condition under which a request to *route* is safe to retry."""
    return _RETRIES.get(route, Retry.NEVER)


def is_call_repeatable(route: str, body: object) -> bool:
    """Whether a call of the route with this body can be repeated."""
    match retry_of(route):
        case Retry.IF_NAMED:
            return _is_named(body)
        case Retry.IF_ALL_NAMED:
            tasks = body.get("tasks") if isinstance(body, Mapping) else None
            return isinstance(tasks, list) and all(map(_is_named, tasks))
        case retry:
            return retry is Retry.ALWAYS


def _is_named(item: object) -> bool:
    return isinstance(item, Mapping) and bool(item.get("id") or item.get("idempotency_key"))
