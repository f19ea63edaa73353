"""The types of responses about workers, their leases and their reports."""

from collections.abc import Sequence
from typing import Annotated, Any, Literal, NotRequired, TypedDict

from quorate.protocol.types.steps import StepPage
from quorate.protocol.types.values import (
    Count,
    Cursor,
    Id,
    LargeSize,
    LeaseToken,
    Seconds,
    Success,
    TaskStatus,
    Time,
)

WorkerStatus = Literal["active", "draining", "lost"]


class RunningTask(TypedDict):
    id: Id
    type: str
    started_at: Time | None


class Worker(TypedDict):
    id: Id
    name: str
    status: WorkerStatus
    queues: list[str]
    types: list[str]
    tags: list[str]
    slots: Count
    slots_used: Annotated[Count, "How many slots its running tasks use. A batch uses one."]
    async_slots: Annotated[Count, "Its further slots, which only async handlers use."]
    async_slots_used: Count
    blocked_slots: Count
    current_tasks: list[Id]
    running: list[RunningTask]
    leased_ahead: Annotated[Count, "Number of prefetched tasks waiting for a slot."]
    tasks_processed: Count
    attempts_failed: Annotated[Count, "Number of failed attempts. `tasks_processed` includes them."]
    held_back: Annotated[
        list[str], "Types of which it gets few tasks, because it fails them while others succeed."
    ]
    child_processes: Annotated[bool, "Whether all handlers run in child processes."]
    round_robin: Annotated[bool, "Whether its queues take turns."]
    steps: Annotated[bool, "Whether the worker gets tasks with steps."]
    replay: Annotated[Count, "The newest version by which it replays them."]
    large: Annotated[bool, "Whether the worker gets tasks with more than 1 MiB of data."]
    code_version: str | None
    started_at: Time
    last_heartbeat: Time
    node: str


class WorkerPage(TypedDict):
    workers: list[Worker]
    count: Count
    next: Cursor


class Session(TypedDict):
    worker_id: Id
    lease_seconds: Seconds
    heartbeat_seconds: Seconds
    ahead_types: Annotated[Count, "How many types `ahead` may name."]
    ignored_options: NotRequired[
        Annotated[
            list[str],
            "The types whose `options` are not in effect, because the token is limited to queues, "
            "or lacks the role `submit` for their `notify`.",
        ]
    ]


class PlaceInBatch(TypedDict):
    """The batch of a leased task. Its tasks arrive one after the other, and share one slot."""

    id: Count
    more: Annotated[bool, "Whether another task of the batch follows."]


class FirstAttempt(TypedDict):
    """Further fields of a leased task that has neither failed nor been suspended yet."""

    worker_id: Id
    created_at: Time
    run_at: Time | None
    started_at: Time


class LeasedTask(TypedDict):
    """What a worker needs to start a task, or to continue an earlier attempt."""

    id: Id
    lease_token: LeaseToken
    attempt: Count
    type: str
    data: Any
    data_bytes: NotRequired[LargeSize]
    batch: NotRequired[PlaceInBatch]
    queue: str
    priority: Count
    timeout: Seconds | None
    meta: dict[str, str]
    traceparent: str | None
    tracestate: str | None
    baggage: NotRequired[str]
    cancel_requested: bool
    progress: Any
    argument: str | None
    failed_starts: Count
    scheduled_for: Time | None
    created_at: NotRequired[Annotated[Time, "Present if the id is no UUIDv7, which has that time."]]
    waited: Seconds | None
    deliveries: Annotated[Count, "How often the task was leased, including this lease."]
    max_attempts: Count
    tenant: str | None
    origin_tenant: NotRequired[Annotated[str, "Send it with each task that the handler submits."]]
    key: str | None
    steps: Annotated[StepPage | None, "The first page of the task's steps, if it has any."]
    depends_on: list[Id] | None
    parent: Id | None
    replay: Annotated[Count, "The version by which a worker that has it must replay the steps."]
    other_code_was_cut_off: NotRequired[
        Annotated[bool, "Present if a run with other code may have begun a step that is not saved."]
    ]
    holds_units: NotRequired[
        Annotated[bool, "Present if a named limit, or one of the queue, counts this run."]
    ]
    cluster_full: NotRequired[Annotated[bool, "Present if the run may begin no step."]]
    at_most_once: NotRequired[
        Annotated[bool, "Present if the task fails when this run is cut off after its start."]
    ]
    pauses: NotRequired[Annotated[bool, "Present for a child that pauses after its last attempt."]]
    attempts_stated: NotRequired[
        Annotated[bool, "From `replay` 6: present if its steps fail after their last attempts."]
    ]
    first_attempt: NotRequired[FirstAttempt]


class Leases(TypedDict):
    tasks: list[LeasedTask]


class Offer(Success):
    batches: NotRequired[Annotated[bool, "Present if the offer's `batches` are in effect."]]
    ahead_timeouts: bool
    complete_batch: bool
    arriving_after: bool


class Orders(TypedDict):
    cancel: list[Id]
    lost: list[LeaseToken]
    drain: bool
    overdue: NotRequired[list[LeaseToken]]


class Draining(Success):
    current_tasks: list[Id]


class RemainingTasks(TypedDict):
    """The waiting tasks of a worker's queues, types and tags, by why they are not due."""

    delayed: int
    retrying: int
    blocked: Annotated[int, "They wait for a sleep, a signal, a child or a dependency."]
    paused: Annotated[int, "Their queue or one of their limits is paused."]
    behind_key: Annotated[int, "Another task or an earlier run keeps them from starting."]
    over_limit: Annotated[int, "They need more than a limit or the cluster's quota allows."]


class WorkerWork(TypedDict):
    in_maintenance: bool
    remaining: Annotated[
        RemainingTasks | None, "Null while the worker holds a task, or one is due for it."
    ]


class Settled(TypedDict):
    success: Literal[True]
    task_id: Id
    status: TaskStatus
    duplicate: NotRequired[
        Annotated[Literal[True], "The outcome was reported before; this request changed nothing."]
    ]
    result: NotRequired[Annotated[Any, "On a repeated completion: the stored result."]]
    result_bytes: NotRequired[LargeSize]


class Completions(TypedDict):
    refused: Sequence[object]


class OptionChange(TypedDict):
    type: str
    option: str
    old: Annotated[Any, "Null if the type did not have the option."]
    new: Annotated[Any, "Null if the type no longer has the option."]


class TypeChanges(TypedDict):
    changed: Annotated[list[str], "The types that had other options."]
    options: Annotated[list[OptionChange], "The options that differ."]


class SharedTypes(TypedDict):
    shared: Annotated[
        dict[str, list[str]], "For each other application, which of the types it has declared."
    ]


class Turn(TypedDict):
    due: Annotated[list[str], "The owners whose declarations this worker must apply now."]
    waiting: Annotated[list[str], "Those that must wait for workers with other declarations."]
    applying: Annotated[list[str], "Those that another worker is applying."]


class Unapplied(TypedDict):
    unapplied: Annotated[list[str], "The items that are missing, or have other settings."]


class EncryptionRule(TypedDict):
    type: str
    parameter: Annotated[str | None, "The name of the handler's parameter, if it has only one."]
    clear: Annotated[list[str], "The places in the arguments that need no encryption."]


class EncryptionRules(TypedDict):
    rules: Annotated[list[EncryptionRule], "Sorted by type."]
