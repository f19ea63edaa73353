"""Which calls the client may repeat if it does not know the outcome of the first one.

The routes declare this. The client must not import them, so it has this copy, which a test compares
with them. A call that is not listed here is never repeated.
"""

from __future__ import annotations

from quorate.protocol.wire.retry_safety import RetrySafety

READS = frozenset({
    "access", "cluster", "cluster_history", "cluster_log", "dead_letters", "health",
    "limit", "limits", "livez", "nodes", "operation", "queue", "queues", "readyz", "schedule",
    "schedules", "task", "task_events", "task_logs", "task_output", "task_path", "tasks",
    "steps", "watch_task", "worker", "workers", "buckets", "key", "keys", "read_keys", "subscribe",
    "later_signals", "maintenance", "operations", "waits", "audit", "erasure", "preview",
    "resume_preview", "read_results", "newest_step",
    "task_chunk", "statistics", "type_statistics", "tenant_statistics", "queue_statistics",
    "symptoms", "error_groups", "work_problems", "waiting_tasks", "worker_work",
    "encryption_rules", "issuer", "issuers", "time",
})  # fmt: skip
_ALWAYS = READS | {
    "cancel", "complete", "continue_without", "drain", "fail", "heartbeat", "lease", "leave",
    "pause_queue", "pause_schedule", "progress", "put_schedule", "release", "resume_limit",
    "resume_queue", "resume_schedule", "set_limit", "set_queue", "upgrade_cluster",
    "disown_limit", "disown_queue", "disown_schedule", "copy_keys", "find_forgotten",
    "add_chunk", "drop_upload", "set_audit_retention", "set_encryption_rule", "resubmit",
    "begin_maintenance", "end_maintenance", "refuse_type", "accept_type", "cancel_operation",
    "emit", "keep_logs", "set_type_options", "declare_types",
    "add_steps", "suspend", "restart", "wake", "run_now",
    "announce_stop", "declare", "check_declarations", "report_declarations", "hold_queue",
}  # fmt: skip
# These are safe if the request has an id or an idempotency key.
_IF_NAMED = (
    "cancel_tasks", "delete_tasks", "register", "retry_tasks", "run_schedule", "signal", "submit",
    "clear_bucket", "delete_key", "put_key", "wake_tasks", "erase_tenant", "send", "run_tasks_now",
    "resume_tasks",
)  # fmt: skip
_RETRY_SAFETY = {
    **dict.fromkeys(_ALWAYS, RetrySafety.ALWAYS),
    **dict.fromkeys(_IF_NAMED, RetrySafety.IF_NAMED),
    "submit_batch": RetrySafety.IF_ALL_NAMED,
}


def is_repeatable(name: str, body: object) -> bool:
    """Whether the call *name* with this body is safe to retry."""
    return retry_safety_of(name).allows(body)


def retry_safety_of(name: str) -> RetrySafety:
    """The condition under which the call *name* is safe to retry."""
    return _RETRY_SAFETY.get(name, RetrySafety.NEVER)
