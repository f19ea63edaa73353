"""Convert the state machine's views to objects with the names, shapes and units of the API.

Times are RFC 3339 in UTC with milliseconds, durations are seconds, fractions are plain numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from quorate.cluster.histogram import Distribution
from quorate.cluster.replication.log_reader import EntryView
from quorate.cluster.replication.status import ClusterStatus, MemberStatus, Usage
from quorate.cluster.state_machine.flow_control.queries import LimitView
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.operations.queries import OperationView
from quorate.cluster.state_machine.records.settings import QueueSettings, Rate
from quorate.cluster.state_machine.scheduling.queries import QueueView, WorkerView
from quorate.cluster.state_machine.searches.failures import FailureGroup
from quorate.cluster.state_machine.searches.queries import TaskView
from quorate.cluster.state_machine.tasks.queries import TaskTimeline
from quorate.gateway.resources import task_options
from quorate.gateway.schema import positions, timestamps, trace_context
from quorate.gateway.schema.field_types import number
from quorate.gateway.wire.encoding import Format, Stored, decode_stored, pack

PerSecond = Callable[[str, str], float | None]


def task(view: TaskView) -> dict[str, object]:
    """A task as clients get it. Fields that do not apply are null, never absent."""
    parent, state = trace_context.parts(view.traceparent) if view.traceparent else (None, None)
    return {
        "id": view.id,
        "type": view.type,
        "data": Stored(view.payload, view.content_type),
        "status": view.status.value,
        "attempts": view.attempts,
        "deliveries": view.deliveries,
        **task_options.returned(view),
        "traceparent": parent,
        "tracestate": state,
        "submitted_by": view.submitted_by,
        "created_at": timestamps.written(view.created_at_ms),
        "run_at": timestamps.written(view.run_at_ms),
        "started_at": timestamps.written(view.started_at_ms),
        "finished_at": timestamps.written(view.finished_at_ms),
        "retry_at": timestamps.written(view.retry_at_ms),
        "worker_id": view.worker_id,
        "code_version": view.code_version,
        "lease_token": view.lease_token,
        "progress": _outcome(view.progress, view.progress_content_type),
        "result": _outcome(view.result, view.result_content_type),
        "error": view.error,
        "exceptions": [_exception(*each) for each in view.exceptions],
        "cancel_requested": view.cancel_requested,
        "waiting_for": view.waiting_for,
        "waiting_detail": view.waiting_detail,
        "schedule": view.schedule,
    }


def leases(given: Iterable[Lease]) -> list[dict[str, object]]:
    """Leased tasks as their worker gets them, with the progress of earlier attempts."""
    return [_lease(each) for each in given]


def worker(view: WorkerView) -> dict[str, object]:
    """A worker's session."""
    return {
        "id": view.id,
        "name": view.name,
        "status": view.status.value,
        "queues": list(view.queues),
        "types": list(view.types),
        "tags": list(view.tags),
        "slots": view.slots,
        "blocked_slots": view.blocked_slots,
        "current_tasks": list(view.current_tasks),
        "running": [
            {"id": id_, "type": type_, "started_at": timestamps.written(started_at_ms)}
            for id_, type_, started_at_ms in view.running
        ],
        "leased_ahead": view.leased_ahead,
        "tasks_processed": view.tasks_processed,
        "attempts_failed": view.attempts_failed,
        "child_processes": view.has_child_processes,
        "code_version": view.code_version,
        "started_at": timestamps.written(view.started_at_ms),
        "last_heartbeat": timestamps.written(view.last_heartbeat_ms),
        "node": view.node,
    }


def timeline(view: TaskTimeline, mark: str) -> list[dict[str, object]]:
    """A task's events, as `/events` sends them; *mark* identifies the cluster."""
    return [
        {
            "position": None if position is None else positions.written(position, mark),
            "index": entry.index,
            "term": entry.term,
            "time": entry.time_ms,
            "kind": entry.kind,
            "status": entry.status.value,
            "worker_id": entry.worker_id,
            "lease_token": entry.lease_token,
            "attempt": entry.attempt,
            "error": entry.error,
        }
        for entry, position in zip(view.entries, view.positions, strict=True)
    ]


def queue(view: QueueView, now_ms: int, per_second: PerSecond) -> dict[str, object]:
    """A queue as clients get it. *now_ms* is the cluster time, used to compute the tasks' age.

    *per_second* returns how many tasks of a queue are "submitted" or "completed" per second.
    """
    since_ms = view.pending_since_ms
    settings = view.settings
    rate = settings.rate
    return {
        "name": view.name,
        "paused": view.is_paused,
        "depth": {status.value: count for status, count in view.by_status},
        "oldest_seconds": None if since_ms is None else number(max(0, now_ms - since_ms)),
        "submitted_per_second": per_second(view.name, "submitted"),
        "completed_per_second": per_second(view.name, "completed"),
        # The next four fields repeat values from `settings`, because old clients read them here.
        "max_concurrency": settings.max_concurrency,
        "rate_per_second": rate and round(rate.count * 1000 / rate.period_ms, 6),
        "max_length": settings.max_length,
        "weight": settings.weight,
        "settings": queue_settings(settings),
    }


def queue_settings(settings: QueueSettings) -> dict[str, object]:
    """The settings of a queue, as `PUT /queues/{name}` takes them."""
    return {
        "max_concurrency": settings.max_concurrency,
        "rate": _rate(settings.rate),
        "max_length": settings.max_length,
        "weight": settings.weight,
        "tenant_concurrency": settings.tenant_concurrency,
        "tenant_rate": _rate(settings.tenant_rate),
        "tenant_weights": dict(settings.tenant_weights),
    }


def limit(view: LimitView) -> dict[str, object]:
    """A limit, and how much of it is in use."""
    settings = view.settings
    return {
        "name": view.name,
        "concurrency": settings.concurrency,
        "rate": _rate(settings.rate),
        "per": "tenant" if settings.per_tenant else None,
        "in_use": view.in_use,
    }


def _rate(rate: Rate | None) -> dict[str, object] | None:
    if rate is None:
        return None
    return {"count": rate.count, "seconds": number(rate.period_ms), "burst": rate.burst}


def operation(view: OperationView) -> dict[str, object]:
    """An operation and its progress."""
    return {
        "id": view.id,
        "kind": view.kind.value,
        "queue": view.queue,
        "type": view.type,
        "done": view.done,
        "total": view.total,
        "finished": view.is_finished,
    }


def failure_group(view: FailureGroup) -> dict[str, object]:
    """Failed tasks of one type whose errors have the same pattern."""
    return {
        "type": view.type,
        "error": view.error,
        "count": view.failures,
        "first_at": timestamps.written(view.first_ms),
        "last_at": timestamps.written(view.last_ms),
        "last_task_id": view.task_id,
        "steps": list(view.steps),
    }


def cluster(status: ClusterStatus, usage: Usage, syncs: Distribution) -> dict[str, object]:
    """This node's own view of the cluster, and the memory and disk space that it uses."""
    return {
        "node_id": status.node_id,
        "role": status.role.value,
        "term": status.term,
        "leader": status.leader,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "members": [_member(member) for member in status.members],
        "quorum": status.has_quorum,
        "state_hash": status.state_hash,
        "cluster_time": status.cluster_time_ms,
        "version": status.version,
        "rules": status.rules_version,
        "upgrade_pending": status.is_upgrade_pending,
        "clock_error": number(round(status.clock_error_seconds * 1000)),
        "state_bytes": usage.state_bytes,
        "state_bytes_max": usage.state_bytes_max,
        "unfinished_bytes": usage.unfinished_bytes,
        "unfinished_bytes_max": usage.unfinished_bytes_max,
        "disk_bytes": usage.log_bytes + usage.snapshot_bytes,
        "damaged_files": usage.damaged_files,
        "lost_backups": usage.lost_backups,
        "sync_seconds": syncs.percentile(0.99),
        "uptime_seconds": round(status.uptime_seconds, 3),
    }


def log_entry(
    view: EntryView, commit_seconds: float | None, *, has_events: bool = False
) -> dict[str, object]:
    """A log entry. `time` is cluster time in milliseconds, as in events."""
    events = {"events": _events_of_entry(view)} if has_events else {}
    return {
        "index": view.index,
        "term": view.term,
        "time": view.cluster_time_ms,
        "wall_time": timestamps.written(view.wall_time_ms),
        "commit_seconds": None if commit_seconds is None else round(commit_seconds, 5),
        "commands": list(view.commands),
        **events,
    }


# Events in a log entry leave out the index, term and time, because these are fields of the entry.
_EVENT_MEMBERS = (
    *("kind", "task_id", "queue", "status", "worker_id"),
    *("lease_token", "attempt", "error", "node", "schedule"),
)


def _events_of_entry(view: EntryView) -> list[dict[str, object]] | None:
    if view.events is None:
        return None
    events = [{name: getattr(event, name) for name in _EVENT_MEMBERS} for event in view.events]
    if view.events_left_out:
        events.append({"kind": "more", "count": view.events_left_out})
    return events


def _member(member: MemberStatus) -> dict[str, object]:
    return {
        "id": member.id,
        "raft": member.raft,
        "http": member.http,
        "role": member.role.value if member.role else None,
        "match_index": member.match_index,
        "last_contact": _seconds(member.last_contact_seconds),
        "reachable": member.is_reachable,
        "waits_for": list(member.waits_for),
    }


def _seconds(measured: float | None) -> float | None:
    return None if measured is None else round(measured, 3)


def _outcome(payload: bytes | None, content_type: str | None) -> object:
    if payload is None or content_type is None:
        return None
    return Stored(payload, content_type)


def _exception(
    attempt: int, lease_token: int, description: bytes, code_version: str | None
) -> dict[str, object]:
    """The exception of a failed attempt. Fields that its worker omitted are null or empty."""
    described: Any = decode_stored(description, Format.MSGPACK)
    about = {"attempt": attempt, "lease_token": lease_token, "code_version": code_version}
    attributes = Stored(pack(described.get("attributes", {})), Format.MSGPACK)
    return {**about, "type": None, "traceback": None, **described, "attributes": attributes}


def _lease(given: Lease) -> dict[str, object]:
    """A leased task: what its worker needs to start it, or to continue an earlier attempt."""
    parent, state = trace_context.parts(given.traceparent) if given.traceparent else (None, None)
    return {
        "id": given.task_id,
        "lease_token": given.token,
        "attempt": given.attempt,
        "type": given.type,
        "data": Stored(given.payload, given.content_type),
        "queue": given.queue,
        "priority": given.priority,
        "timeout": number(given.timeout_ms),
        "meta": dict(given.meta),
        "traceparent": parent,
        "tracestate": state,
        "cancel_requested": given.cancel_requested,
        "progress": _outcome(given.progress, given.progress_content_type),
        "argument": given.argument,
        "failed_starts": given.failed_starts,
        "scheduled_for": timestamps.written(given.scheduled_for_ms),
        "waited": number(given.waited_ms),
    }
