"""A task as clients get it.

The command line imports this module, so it must not import the server.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, Literal, NotRequired, TypedDict, cast

import msgspec

from quorate.cluster.constants import PRIORITY_MAX
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.new_task import NO_EXTRAS, NewTask, UniqueAmong
from quorate.cluster.state_machine.searches.queries import TaskView
from quorate.gateway.responses.options import returned_options
from quorate.gateway.schema.response_sizes import AROUND_BYTES_MAX, fitting_count, stored_bytes
from quorate.gateway.schema.responses import (
    Count,
    Id,
    Keywords,
    LargeSize,
    LeaseToken,
    Named,
    Seconds,
    Status,
    Time,
    one_of,
    stored,
)
from quorate.gateway.validation import task_options
from quorate.gateway.wire import timestamps, trace_context
from quorate.gateway.wire.encoding import Format, Stored, decode_stored, pack

GONE = "gone"  # The status of a task that was removed.

# The reasons why a pending or snoozed task does not run.
_REASONS = (
    "paused",
    "worker",
    "key",
    "earlier_run",
    "queue",
    "tenant",
    "rate",
    "notifications",
    "free_worker",
    "slot",
    "snooze",
)
_WaitingFor = (
    Annotated[str, one_of(_REASONS)]
    | Annotated[str, Keywords(pattern="^limit:"), "`limit:` and a limit name."]
)
StatusOrGone = Annotated[str, one_of([*TaskStatus, GONE])]


class _ShownBackoff(TypedDict):
    initial: Seconds
    multiplier: Seconds
    max: Seconds
    jitter: Seconds


class DescribedException(TypedDict):
    type: str | None
    traceback: str | None
    attributes: Annotated[object, Keywords(type="object")]


class _ShownException(DescribedException):
    attempt: Count
    lease_token: LeaseToken
    code_version: str | None


class _ShownNotify(TypedDict):
    type: str
    queue: NotRequired[str]
    on: list[Annotated[str, one_of(task_options.ENDINGS)]]


class ReturnedOptions(TypedDict):
    """The options that are shown with a task. A test compares them with the table of options."""

    queue: str
    priority: Annotated[Count, Keywords(maximum=PRIORITY_MAX)]
    max_attempts: Count
    backoff: _ShownBackoff
    timeout: Seconds | None
    ttl: Seconds | None
    retention: Seconds
    requires: list[str]
    meta: dict[str, str]
    key: str | None
    key_on_failure: Literal["continue", "hold"] | None
    tenant: str | None
    limits: dict[str, Count]
    unique: Annotated[str, one_of([UniqueAmong.WAITING, UniqueAmong.UNFINISHED])] | Seconds | None
    origin: Annotated[Id | None, "The task whose handler submitted this task."]
    depends_on: list[Id]
    on_dependency: Literal["cancel", "run"] | None
    notify: _ShownNotify | None


class _TaskIdentity(TypedDict):
    id: Id
    type: str
    data: object


class _OptionalFields(TypedDict):
    argument: NotRequired[Annotated[str, "As it was submitted. A copy of the task needs it too."]]
    data_bytes: NotRequired[LargeSize]
    result_bytes: NotRequired[LargeSize]
    body_unavailable: NotRequired[
        Annotated[Literal[True], "Only in lists: values that could not be read are shown as null."]
    ]


class TaskResponse(_TaskIdentity, ReturnedOptions, _OptionalFields):
    status: Status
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
    progress: Annotated[object, "What the task's worker reported last."]
    last_progress: Annotated[object, "The handler's progress, without its checkpoint."]
    checkpoint: Annotated[object, "The handler's checkpoint, which its next run gets."]
    result: object
    error: str | None
    exceptions: Annotated[
        list[_ShownException],
        "The exceptions of the last ten failed attempts, oldest first, if their workers reported "
        "them. A manual retry clears this list.",
    ]
    cancel_requested: bool
    waiting_for: _WaitingFor | None
    waiting_detail: str | None
    schedule: Annotated[str | None, "The schedule that submitted the task."]
    parent: Annotated[Id | None, "The task of which this task is a step."]
    step_counts: Annotated[dict[str, Count] | None, "The number of its steps, by their status."]
    blocked_on: Annotated[list[str], "The first ten of the steps that the task waits for."]
    warnings: Annotated[list[str], "What may keep a replay from doing what the first run did."]


class BriefTask(TypedDict):
    id: Id
    status: Status


# A write returns the whole task, or only its id and status if reading it back fails.
MovedTaskResponse = Annotated[TaskResponse | BriefTask, Named("MovedTask")]


class _Checkpointed(msgspec.Struct, forbid_unknown_fields=True):
    """The form of `progress` in which workers send a checkpoint. Its values are not decoded."""

    checkpoint: msgspec.Raw
    progress: msgspec.Raw = msgspec.Raw()


_CHECKPOINT_READERS: Mapping[str, Callable[[bytes], _Checkpointed]] = {
    Format.JSON: msgspec.json.Decoder(_Checkpointed).decode,
    Format.MSGPACK: msgspec.msgpack.Decoder(_Checkpointed).decode,
}


def shown_task(view: TaskView) -> TaskResponse:
    """A task as clients get it. Fields that do not apply are null, unless they are optional."""
    parent, state = _trace_of(view.traceparent)
    progress = stored(view.progress, view.progress_content_type)
    last_progress, checkpoint = (None, None) if progress is None else _split(progress)
    counts = view.step_counts
    shown: TaskResponse = {
        "id": view.id,
        "type": view.type,
        "data": stored(view.payload, view.content_type, view.payload_bytes),
        "status": view.status.value,
        "attempts": view.attempts,
        "deliveries": view.deliveries,
        **cast("ReturnedOptions", returned_options(view)),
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
        "progress": progress,
        "last_progress": last_progress,
        "checkpoint": checkpoint,
        "result": stored(view.result, view.result_content_type, view.result_bytes),
        "error": view.error,
        "exceptions": [_exception(*each) for each in view.exceptions],
        "cancel_requested": view.cancel_requested,
        "waiting_for": view.waiting_for,
        "waiting_detail": view.waiting_detail,
        "schedule": view.schedule,
        "parent": None if view.extras is None else view.extras.parent,
        "step_counts": None if counts is None else {name.value: count for name, count in counts},
        "blocked_on": list(view.blocked_on),
        "warnings": list(view.warnings),
        **_optional_fields(view),
    }
    return shown


def shown_like(new: NewTask, other: TaskView, other_shown: TaskResponse) -> TaskResponse:
    """`shown_task` for the task of *new*, which has the same `likeness` as *other*."""
    shown = other_shown.copy()
    shown["id"], shown["data"] = new.id, Stored(new.payload, other.content_type)
    if new.extras != other.extras:
        extras = new.extras or NO_EXTRAS
        options: Any = returned_options(NewTask(new.id, b"", other.spec, extras=extras))
        shown.update(options)
        shown["traceparent"], shown["tracestate"] = _trace_of(extras.traceparent)
        shown["submitted_by"] = extras.submitted_by
    return shown


def _trace_of(stored: str | None) -> tuple[str | None, str | None]:
    return trace_context.parts(stored) if stored else (None, None)


def _optional_fields(view: TaskView) -> _OptionalFields:
    shown: _OptionalFields = {}
    if view.spec.argument is not None:
        shown["argument"] = view.spec.argument
    if view.payload_bytes:
        shown["data_bytes"] = view.payload_bytes
    if view.result_bytes:
        shown["result_bytes"] = view.result_bytes
    if view.has_lost_bodies:
        shown["body_unavailable"] = True
    return shown


def tasks_fitting(tasks: Sequence[TaskView], bytes_max: int) -> int:
    """Count how many *tasks*, taken in order, fit into *bytes_max*. One task always fits."""
    return fitting_count(map(_task_bytes_max, tasks), bytes_max)


def _split(report: Stored) -> tuple[Stored | None, Stored | None]:
    """The handler's progress and its checkpoint."""
    try:
        both = _CHECKPOINT_READERS[report.content_type](report.payload)
    except (KeyError, msgspec.DecodeError):
        return report, None
    progress = stored(bytes(both.progress) or None, report.content_type)
    return progress, Stored(bytes(both.checkpoint), report.content_type)


def _exception(
    attempt: int, lease_token: int, description: bytes, code_version: str | None
) -> _ShownException:
    return {
        "attempt": attempt,
        "lease_token": lease_token,
        "code_version": code_version,
        **described_exception(description),
    }


def described_exception(description: bytes) -> DescribedException:
    """A stored exception. Fields that its worker omitted are null or empty."""
    described: Any = decode_stored(description, Format.MSGPACK)
    return {
        "type": described.get("type"),
        "traceback": described.get("traceback"),
        "attributes": Stored(pack(described.get("attributes", {})), Format.MSGPACK),
    }


def _task_bytes_max(task: TaskView) -> int:
    exceptions = [description for _, _, description, _ in task.exceptions]
    # The progress is shown twice: whole, and in its two parts.
    stored = (task.payload, task.progress, task.progress, task.result, *exceptions)
    return (
        AROUND_BYTES_MAX
        + len(pack((task.spec, task.extras, task.error, task.waiting_detail, task.blocked_on)))
        + (len(pack(task.warnings)) if task.warnings else 0)
        + sum(map(stored_bytes, stored))
    )
