"""The types of a task, and of the responses to requests that submit or change one."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from quorate.base.values.constants import PRIORITY_MAX
from quorate.protocol.types.values import (
    Count,
    Id,
    Keywords,
    LargeSize,
    LeaseToken,
    MaybeLarge,
    Named,
    Seconds,
    TaskStatus,
    Time,
    UnsetFields,
)

# The reasons why a pending or snoozed task does not run.
_REASONS = (
    "paused", "worker", "key", "earlier_run", "queue", "tenant", "rate", "notifications", "batch",
    "space", "other_worker", "free_worker", "slot", "snooze",
)  # fmt: skip
WaitingFor = (
    Annotated[str, Keywords(enum=list(_REASONS))]
    | Annotated[str, Keywords(pattern="^limit:"), "`limit:` and a limit name."]
)
Ending = Literal["completed", "failed", "cancelled", "expired"]
StatusOrGone = Literal[TaskStatus, "gone"]


class Backoff(TypedDict):
    initial: Seconds
    multiplier: Seconds
    max: Seconds
    jitter: Seconds


class DescribedException(TypedDict):
    type: str | None
    traceback: str | None
    attributes: Annotated[Any, Keywords(type="object")]


class AttemptException(DescribedException):
    attempt: Count
    lease_token: LeaseToken
    code_version: str | None


class Notify(TypedDict):
    type: str
    queue: NotRequired[str]
    on: list[Ending]


# `make reference` writes the fields from the table in `task_options.py`.
class ReturnedOptions(TypedDict):
    """The options that are shown with a task."""

    queue: str
    priority: Annotated[Count, Keywords(maximum=PRIORITY_MAX)]
    max_attempts: Count
    backoff: Backoff
    timeout: Seconds | None
    ttl: Seconds | None
    retention: Seconds
    requires: list[str]
    meta: dict[str, str]
    key: str | None
    key_on_failure: Literal["continue", "hold"] | None
    tenant: str | None
    limits: dict[str, Count]
    unique: Literal["waiting", "unfinished"] | Seconds | None
    debounce: Seconds | None
    origin: Annotated[Id | None, "The task whose handler submitted this task."]
    depends_on: list[Id]
    on_dependency: Literal["cancel", "run"] | None
    notify: Notify | None


class _TaskIdentity(TypedDict):
    id: Id
    type: str
    data: MaybeLarge


class Pause(TypedDict):
    task_id: Annotated[Id, "The workflow whose local step has paused, or the child that has."]
    workflow_id: Annotated[Id, "The task that has the step. Resume that to settle or fail it."]
    step: str
    error: Annotated[str, "The start of the last attempt's error."]


class OptionalTaskFields(TypedDict):
    argument: NotRequired[Annotated[str, "As it was submitted. A copy of the task needs it too."]]
    replay: NotRequired[Annotated[Count, "Only for a workflow: the version of its replays."]]
    omitted: NotRequired[
        Annotated[
            list[str],
            "For an ended task: which of `max_attempts` and `backoff` its submission has omitted."
            " A copy must omit them too, or its steps would fail instead of pausing.",
        ]
    ]
    next_task_id: NotRequired[Annotated[Id, "The task that has got its unread messages."]]
    data_bytes: NotRequired[LargeSize]
    result_bytes: NotRequired[LargeSize]
    result_unset: NotRequired[UnsetFields]
    blocked_until: NotRequired[
        Annotated[Time, "When a sleep, a timeout or a backoff in `blocked_on` ends the wait."]
    ]
    paused: NotRequired[
        Annotated[Pause, "The first paused step: its own, or that of a descendant that it awaits."]
    ]
    children: NotRequired[Annotated[Count, "Set if some of its steps are children: how many."]]
    child_counts: NotRequired[
        Annotated[
            dict[str, Count],
            "With `children`: how many of them are `open`, `completed`, `failed` and `cancelled`.",
        ]
    ]
    content_hidden: NotRequired[
        Annotated[Literal[True], "For the role `monitor`: content is shown as `(hidden)`."]
    ]
    origin_tenant: NotRequired[
        Annotated[
            str, "The tenant from which an ended task is derived; for tokens with all queues."
        ]
    ]
    body_unavailable: NotRequired[
        Annotated[Literal[True], "Only in lists: values that could not be read are shown as null."]
    ]


class Task(_TaskIdentity, ReturnedOptions, OptionalTaskFields):
    status: TaskStatus
    attempts: Annotated[Count, "How many attempts have failed."]
    deliveries: Count
    traceparent: str | None
    tracestate: str | None
    submitted_by: str | None
    created_at: Time
    run_at: Time | None
    started_at: Time | None
    finished_at: Time | None
    retry_at: Time | None
    worker_id: Id | None
    code_version: Annotated[
        str | None, "Version of the code that ran the task last, if its worker stated it."
    ]
    lease_token: LeaseToken | None
    progress: Annotated[Any, "What the task's worker reported last."]
    last_progress: Annotated[Any, "The handler's progress, without its checkpoint."]
    checkpoint: Annotated[Any, "The handler's checkpoint, which its next run gets."]
    result: MaybeLarge
    error: str | None
    exceptions: Annotated[
        list[AttemptException],
        "The exceptions of the last ten failed attempts, oldest first, if their workers reported "
        "them. A resume clears this list.",
    ]
    cancel_requested: bool
    waiting_for: WaitingFor | None
    waiting_detail: str | None
    schedule: Annotated[str | None, "The schedule that submitted the task."]
    parent: Annotated[Id | None, "The task of which this task is a step."]
    step_counts: Annotated[dict[str, Count] | None, "The number of its steps, by their status."]
    blocked_on: Annotated[list[str], "The first ten of the steps that the task waits for."]
    warnings: Annotated[list[str], "Likely mistakes in its arguments, steps or limits."]


class BriefTask(TypedDict):
    id: Id
    status: TaskStatus


# A write returns the whole task, or only its id and status if reading it back fails.
MovedTask = Annotated[Task | BriefTask, Named("MovedTask")]


class _Spared(TypedDict):
    spared: NotRequired[
        Annotated[
            list[str], "Up to 5 compensations that continue, at any depth. `force` stops them."
        ]
    ]


class CancelledWholeTask(Task, _Spared):
    pass


class CancelledBriefTask(BriefTask, _Spared):
    pass


CancelledTask = Annotated[CancelledWholeTask | CancelledBriefTask, Named("CancelledTask")]


class _Receipt(TypedDict):
    success: Literal[True]
    task_id: Id
    duplicate: NotRequired[Annotated[Literal[True], "The task had already been submitted."]]
    resumed: NotRequired[
        Annotated[Literal[True], "For a schedule: this is its failed last run, not a new task."]
    ]


class TaskWithReceipt(Task, _Receipt):
    pass


class StatusWithReceipt(_Receipt):
    id: Id
    status: Annotated[
        StatusOrGone, "`gone`: the task was removed, but its idempotency key is still known."
    ]


SubmittedTask = Annotated[TaskWithReceipt | StatusWithReceipt, Named("SubmittedTask")]


class TaskIds(TypedDict):
    task_ids: list[Id]
    count: Count
    duplicates: NotRequired[
        Annotated[list[Count], "The positions in `task_ids` of tasks that were submitted before."]
    ]


class RetriedSignals(TypedDict):
    reused_signals: NotRequired[Annotated[list[str], "With `from`: the later signals, if kept."]]
    discarded_signals: NotRequired[Annotated[list[str], "The later signals, if discarded."]]


class RetriedWholeTask(Task, RetriedSignals):
    pass


class RetriedBriefTask(BriefTask, RetriedSignals):
    pass


RetriedTask = Annotated[RetriedWholeTask | RetriedBriefTask, Named("RetriedTask")]


class LaterSignals(TypedDict):
    signals: Annotated[list[str], "The names of their steps, oldest first."]


class Upload(TypedDict):
    upload: Annotated[str, "Names the upload up to this chunk."]
    size: Count


class Chunk(TypedDict):
    content: object
    chunks: Count
    size: Count
    digest: str
    content_type: str | None
    result_unset: NotRequired[UnsetFields]


class ResultOfTask(TypedDict):
    id: Id
    result: Any
    result_unset: NotRequired[UnsetFields]


class TaskResults(TypedDict):
    results: Annotated[list[ResultOfTask], "Those of completed tasks, in the order of `ids`."]
    left_out: Annotated[
        list[Id],
        "Tasks with a result over 1 MiB, and those that were not read because the response had"
        " reached 1 MiB. Read them singly.",
    ]
    unknown: Annotated[list[Id], "The ids for which there is no task that you may read."]
