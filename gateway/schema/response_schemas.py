"""Responses about tasks, queues, limits, workers and schedules, as JSON Schema.

`serializers.py` produces these bodies. Required fields are always present. Fields that
do not apply to an object are null.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.state_machine.events import EVENT_KINDS
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.schedules.records import CatchUp, Overlap
from quorate.gateway.schema.field_types import Schema
from quorate.gateway.schema.response_types import (
    ANY,
    BOOLEAN,
    COUNT,
    CURSOR,
    ID,
    META,
    MILLISECONDS,
    SECONDS,
    STATUS,
    TEXT,
    TIME,
    TOKEN,
    TRUE,
    Answer,
    list_of,
    object_of,
    or_null,
    reference,
)

_BACKOFF = object_of(initial=SECONDS, multiplier=SECONDS, max=SECONDS, jitter=SECONDS)

_COUNTS: Schema = {"type": "object", "additionalProperties": COUNT}

_EXCEPTION = object_of(
    attempt=COUNT,
    lease_token=TOKEN,
    code_version=or_null(TEXT),
    type=or_null(TEXT),
    traceback=or_null(TEXT),
    attributes={"type": "object"},
)

# The reasons why a pending task does not run. The reason can also be `limit:` followed by the name
# of a limit.
WAITING_FOR = (
    *("paused", "worker", "key", "earlier_run"),
    *("queue", "tenant", "rate", "free_worker", "slot"),
)
_TASK_MEMBERS: Mapping[str, Schema] = {
    "id": ID,
    "type": TEXT,
    "data": ANY,
    "queue": TEXT,
    "priority": {"type": "integer", "minimum": 0, "maximum": 9},
    "status": STATUS,
    "attempts": COUNT,
    "deliveries": COUNT,
    "max_attempts": COUNT,
    "backoff": _BACKOFF,
    "timeout": or_null(SECONDS),
    "ttl": or_null(SECONDS),
    "retention": SECONDS,
    "requires": list_of(TEXT),
    "meta": META,
    "traceparent": or_null(TEXT),
    "tracestate": or_null(TEXT),
    "submitted_by": or_null(TEXT),
    "created_at": TIME,
    "run_at": or_null(TIME),
    "started_at": or_null(TIME),
    "finished_at": or_null(TIME),
    "retry_at": or_null(TIME),
    "worker_id": or_null(ID),
    "code_version": {
        **or_null(TEXT),
        "description": "Version of the code that ran the task last, if its worker stated it.",
    },
    "lease_token": or_null(TOKEN),
    "progress": ANY,
    "result": ANY,
    "error": or_null(TEXT),
    "exceptions": {
        **list_of(_EXCEPTION),
        "description": "The exceptions of the last ten failed attempts, oldest first, if their "
        "workers reported them. A manual retry clears this list.",
    },
    "cancel_requested": BOOLEAN,
    "waiting_for": {
        "anyOf": [
            {"enum": [*WAITING_FOR, None]},
            {"type": "string", "pattern": "^limit:", "description": "`limit:` and a limit name."},
        ]
    },
    "waiting_detail": or_null(TEXT),
    "schedule": {**or_null(TEXT), "description": "The schedule that submitted the task."},
    "key": or_null(TEXT),
    "key_on_failure": {"enum": ["continue", "hold", None]},
    "tenant": or_null(TEXT),
    "limits": _COUNTS,
    "unique": {"anyOf": [{"enum": ["waiting", "unfinished", None]}, SECONDS]},
}

TASK = Answer("Task", object_of(**_TASK_MEMBERS))
# A write returns the whole task, or only its id and status if reading it back fails.
MOVED_TASK = Answer(
    "MovedTask",
    {"type": "object", "properties": _TASK_MEMBERS, "required": ["id", "status"]},
)
SUBMITTED_TASK = Answer(
    "SubmittedTask",
    {
        "type": "object",
        "properties": {
            **_TASK_MEMBERS,
            "status": {
                "type": "string",
                "enum": [*(status.value for status in TaskStatus), "gone"],
                "description": "`gone`: the task was removed, but its idempotency key is "
                "still known.",
            },
            "success": TRUE,
            "task_id": ID,
            "duplicate": {**TRUE, "description": "The task had already been submitted."},
        },
        "required": ["id", "status", "success", "task_id"],
    },
)
TASK_IDS = Answer("TaskIds", object_of(task_ids=list_of(ID), count=COUNT))
TASK_PAGE = Answer("TaskPage", object_of(tasks=list_of(reference(TASK)), count=COUNT, next=CURSOR))
DEAD_PAGE = Answer(
    "DeadLetterPage",
    object_of(total=COUNT, tasks=list_of(reference(TASK)), count=COUNT, next=CURSOR),
)
FAILURES = Answer(
    "Failures",
    object_of(
        failures=list_of(
            object_of(
                type=TEXT,
                error={
                    **TEXT,
                    "description": "First line of the group's error messages, 256 characters at "
                    "most. If the lines differ, `…` replaces quoted text and words with digits.",
                },
                count=COUNT,
                first_at=TIME,
                last_at=TIME,
                last_task_id=ID,
                steps={
                    **list_of(COUNT),
                    "description": "Number of failed tasks in each interval of `step_seconds`.",
                },
            )
        ),
        count=COUNT,
        others={**COUNT, "description": "Number of failed tasks in the groups cut off by `limit`."},
        until={**TIME, "description": "End of the last interval in `steps`."},
        step_seconds=COUNT,
    ),
)
TIMELINE = Answer(
    "Timeline",
    object_of(
        events=list_of(
            object_of(
                position=or_null(TEXT),
                index=COUNT,
                term=COUNT,
                time=MILLISECONDS,
                kind={"type": "string", "enum": list(EVENT_KINDS)},
                status=STATUS,
                worker_id=or_null(ID),
                lease_token=or_null(TOKEN),
                attempt=or_null(COUNT),
                error=or_null(TEXT),
            )
        ),
        count=COUNT,
        dropped={
            **COUNT,
            "description": "Number of old events that were discarded. They happened between the "
            "first and the second item of `events`.",
        },
    ),
)
TASK_PATH = Answer(
    "TaskPath",
    object_of(
        index={**COUNT, "description": "Index of the log entry that contains the submission."},
        term=COUNT,
        received_by={**or_null(TEXT), "description": "The node that got the request."},
        appended_by={**or_null(TEXT), "description": "The leader that wrote the entry."},
        commit_seconds={
            **or_null(SECONDS),
            "description": "How long it took until a majority had the entry on disk.",
        },
    ),
)
OUTCOME = Answer(
    "Settled",
    {
        "type": "object",
        "properties": {
            "success": TRUE,
            "task_id": ID,
            "status": STATUS,
            "duplicate": {
                **TRUE,
                "description": "The outcome was reported before; this request changed nothing.",
            },
            "result": {"description": "On a repeated completion: the stored result."},
        },
        "required": ["success", "task_id", "status"],
    },
)
SUCCESS = Answer("Success", object_of(success=TRUE))
STARTED = Answer("Started", object_of(operation=ID))
ACTION_STARTED = Answer(
    "TaskActionStarted",
    {
        "type": "object",
        "properties": {
            "operation": ID,
            "matching": {**COUNT, "description": "With `dry_run`: how many tasks would change."},
        },
        "oneOf": [{"required": ["operation"]}, {"required": ["matching"]}],
    },
)
OPERATION = Answer(
    "Operation",
    object_of(
        id=ID,
        kind={"type": "string", "enum": [kind.value for kind in OperationKind]},
        queue=or_null(TEXT),
        type=or_null(TEXT),
        done=COUNT,
        total=COUNT,
        finished=BOOLEAN,
    ),
)
_RATE = or_null(object_of(count=COUNT, seconds=SECONDS, burst=COUNT))
QUEUE = Answer(
    "Queue",
    object_of(
        name=TEXT,
        paused=BOOLEAN,
        depth=object_of(**{status.value: COUNT for status in TaskStatus}),
        oldest_seconds=or_null(SECONDS),
        submitted_per_second=or_null(SECONDS),
        completed_per_second=or_null(SECONDS),
        max_concurrency=or_null(COUNT),
        rate_per_second=or_null(SECONDS),
        max_length=or_null(COUNT),
        weight=COUNT,
        settings=object_of(
            max_concurrency=or_null(COUNT),
            rate=_RATE,
            max_length=or_null(COUNT),
            weight=COUNT,
            tenant_concurrency=or_null(COUNT),
            tenant_rate=_RATE,
            tenant_weights=_COUNTS,
        ),
    ),
)
QUEUE_PAGE = Answer(
    "QueuePage", object_of(queues=list_of(reference(QUEUE)), count=COUNT, next=CURSOR)
)
LIMIT = Answer(
    "Limit",
    object_of(
        name=TEXT,
        concurrency=or_null(COUNT),
        rate=_RATE,
        per={"enum": ["tenant", None]},
        in_use={
            **COUNT,
            "description": "Units of this limit that running tasks use, summed over all tenants.",
        },
    ),
)
LIMIT_PAGE = Answer(
    "LimitPage", object_of(limits=list_of(reference(LIMIT)), count=COUNT, next=CURSOR)
)
WORKER = Answer(
    "Worker",
    object_of(
        id=ID,
        name=TEXT,
        status={"type": "string", "enum": [status.value for status in WorkerStatus]},
        queues=list_of(TEXT),
        types=list_of(TEXT),
        tags=list_of(TEXT),
        slots=COUNT,
        blocked_slots=COUNT,
        current_tasks=list_of(ID),
        running=list_of(object_of(id=ID, type=TEXT, started_at=or_null(TIME))),
        leased_ahead={**COUNT, "description": "Number of prefetched tasks waiting for a slot."},
        tasks_processed=COUNT,
        attempts_failed={
            **COUNT,
            "description": "Number of failed attempts. `tasks_processed` includes them.",
        },
        child_processes={**BOOLEAN, "description": "Whether all handlers run in child processes."},
        code_version=or_null(TEXT),
        started_at=TIME,
        last_heartbeat=TIME,
        node=TEXT,
    ),
)
WORKER_PAGE = Answer(
    "WorkerPage", object_of(workers=list_of(reference(WORKER)), count=COUNT, next=CURSOR)
)
SESSION = Answer(
    "Session", object_of(worker_id=ID, lease_seconds=SECONDS, heartbeat_seconds=SECONDS)
)
LEASES = Answer(
    "Leases",
    object_of(
        tasks=list_of(
            object_of(
                id=ID,
                lease_token=TOKEN,
                attempt=COUNT,
                type=TEXT,
                data=ANY,
                queue=TEXT,
                priority=COUNT,
                timeout=or_null(SECONDS),
                meta=META,
                traceparent=or_null(TEXT),
                tracestate=or_null(TEXT),
                cancel_requested=BOOLEAN,
                progress=ANY,
                argument=or_null(TEXT),
                failed_starts=COUNT,
                scheduled_for=or_null(TIME),
                waited=or_null(SECONDS),
            )
        )
    ),
)
ORDERS = Answer("Orders", object_of(cancel=list_of(ID), lost=list_of(TOKEN), drain=BOOLEAN))
DRAINING = Answer("Draining", object_of(success=TRUE, current_tasks=list_of(ID)))
_SCHEDULE_MEMBERS: Mapping[str, Schema] = {
    "name": TEXT,
    "cron": {"anyOf": [TEXT, list_of(TEXT), {"type": "null"}]},
    "every": or_null(SECONDS),
    "timezone": TEXT,
    "task": {
        "type": "object",
        "required": ["type", "data"],
        "description": "The task, with the options that were set.",
    },
    "overlap": {"enum": [each.value for each in Overlap]},
    "catch_up": {"enum": [each.value for each in CatchUp]},
    "jitter": SECONDS,
    "starts_at": or_null(TIME),
    "ends_at": or_null(TIME),
    "paused": BOOLEAN,
    "note": or_null(TEXT),
    "next": {**list_of(TIME), "description": "The next due times, five at most."},
    "queued": {
        **or_null(TIME),
        "description": "Due time of the run that is waiting for the previous task to end.",
    },
    "backlog": {**COUNT, "description": "Number of missed runs that still wait to be caught up."},
    "last": or_null(
        object_of(
            at=TIME,
            task_id=ID,
            status={"enum": [*(status.value for status in TaskStatus), "gone"]},
        )
    ),
    "submitted": {**COUNT, "description": "Number of tasks."},
    "missed": {
        **COUNT,
        "description": "Number of scheduled runs missed because of an outage or a pause.",
    },
    "skipped": {
        **COUNT,
        "description": "Number of scheduled runs skipped because an earlier task had not ended.",
    },
}
SCHEDULE = Answer("Schedule", object_of(**_SCHEDULE_MEMBERS))
SCHEDULE_PAGE = Answer(
    "SchedulePage", object_of(schedules=list_of(reference(SCHEDULE)), count=COUNT, next=CURSOR)
)
CHANGED_SCHEDULE = Answer(
    "ChangedSchedule",
    {
        "type": "object",
        "properties": {
            **_SCHEDULE_MEMBERS,
            "change": {
                "enum": ["created", "updated", "none"],
                "description": "What the request changed. `dry_run` returns only this field.",
            },
        },
        "required": ["change"],
    },
)
