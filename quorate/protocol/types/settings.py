"""The types of responses about queues, limits and schedules."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from quorate.base.values.constants import PAUSED_TENANTS_MAX
from quorate.protocol.types.tasks import StatusOrGone
from quorate.protocol.types.values import Count, Cursor, Id, Keywords, Named, Seconds, Time

Overlap = Literal["skip", "allow", "queue", "replace"]
CatchUp = Literal["latest", "all", "none"]
Owners = Annotated[list[str], "The modules that declare it: see `quorate apply`."]


class Disowned(TypedDict):
    owners: Annotated[list[str], "The owners that are left."]
    deleted: Annotated[bool, "Whether this request removed the last owner."]


class Rate(TypedDict):
    count: Count
    seconds: Seconds
    burst: Count


class QueueSettings(TypedDict):
    max_concurrency: Count | None
    rate: Rate | None
    max_length: Count | None
    weight: Count
    tenant_concurrency: Count | None
    tenant_rate: Rate | None
    tenant_weights: dict[str, Count]


class QueueDepth(TypedDict):
    scheduled: Count
    blocked: Count
    pending: Count
    processing: Count
    retrying: Count
    completed: Count
    failed: Count
    cancelled: Count
    expired: Count


class Queue(TypedDict):
    name: str
    paused: bool
    depth: QueueDepth
    dead_letters: Annotated[Count, "The failed tasks that are not children of other tasks."]
    workers: Annotated[Count, "The active workers that serve this queue."]
    wanted_slots: Annotated[
        Count, "The running tasks, and those that could start now if there were enough workers."
    ]
    oldest_seconds: Seconds | None
    submitted_per_second: Seconds | None
    completed_per_second: Seconds | None
    # The next four fields repeat values from `settings`.
    max_concurrency: Count | None
    rate_per_second: Seconds | None
    max_length: Count | None
    weight: Count
    settings: QueueSettings
    owners: Owners


class QueuePage(TypedDict):
    queues: list[Queue]
    count: Count
    next: Cursor


class Limit(TypedDict):
    name: str
    concurrency: Count | None
    rate: Rate | None
    per: Literal["tenant"] | None
    in_use: Annotated[Count, "Units of this limit that running tasks use, summed over all tenants."]
    waiting: Annotated[
        Count,
        "Pending tasks that list this limit, unless they wait for a key. With tasks of many "
        "thousand tenants, only a part is counted.",
    ]
    paused_until: Annotated[
        Time | None,
        "The end of the pause that a handler has asked for. With `per`, this is the pause of the "
        "tasks without a tenant.",
    ]
    paused_tenants: Annotated[
        dict[str, Time],
        f"With `per`: the first {PAUSED_TENANTS_MAX} paused tenants by name, and the end of each "
        "pause. Empty for a token that is limited to queues.",
    ]
    pauses: Annotated[Count, "Number of pauses: 1 at most, or with `per` 1 for each tenant."]
    owners: Owners


class UnknownLimit(TypedDict):
    name: str
    queue: str
    task_id: Annotated[Id, "A task of the queue that waits for the limit."]
    type: Annotated[str, "The type of that task."]


class LimitPage(TypedDict):
    limits: list[Limit]
    count: Count
    next: Cursor
    unknown: Annotated[list[UnknownLimit], "Limits that do not exist, and for which tasks wait."]


class LastRun(TypedDict):
    at: Time
    task_id: Id
    status: StatusOrGone


class Schedule(TypedDict):
    name: str
    cron: str | list[str] | None
    every: Seconds | None
    timezone: str
    task: Annotated[
        dict[str, Any],
        Keywords(required=["type", "data"]),
        "The task, with the options that were set.",
    ]
    overlap: Overlap
    catch_up: CatchUp
    catches_up_pauses: Annotated[bool, "Whether `catch_up` also applies after a pause."]
    jitter: Seconds
    starts_at: Time | None
    ends_at: Time | None
    paused: bool
    note: str | None
    next: Annotated[list[Time], "The next due times, five at most."]
    queued: Annotated[
        Time | None, "Due time of the run that is waiting for the previous task to end."
    ]
    backlog: Annotated[Count, "Number of runs that wait because of `catch_up`."]
    last: LastRun | None
    submitted: Annotated[Count, "Number of tasks."]
    missed: Annotated[Count, "Number of scheduled runs missed because of an outage or a pause."]
    skipped: Annotated[
        Count, "Number of scheduled runs skipped because of an earlier task or a refused type."
    ]
    owners: Owners
    queue: NotRequired[Annotated[str, "Of its next task. Only for a token with several grants."]]


class SchedulePage(TypedDict):
    schedules: list[Schedule]
    count: Count
    next: Cursor


class ScheduleChange(TypedDict):
    change: Annotated[
        Literal["created", "updated", "none"],
        "What the request changed. `dry_run` returns only this field.",
    ]


class ScheduleWithChange(Schedule, ScheduleChange):
    pass


ChangedSchedule = Annotated[ScheduleWithChange | ScheduleChange, Named("ChangedSchedule")]
