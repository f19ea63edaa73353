"""The types of responses about the steps and signals of a workflow."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from quorate.protocol.types.tasks import DescribedException
from quorate.protocol.types.values import (
    Count,
    Id,
    LargeSize,
    MaybeLarge,
    TaskStatus,
    Time,
    UnsetFields,
)

StepKind = Literal["function", "task", "sleep", "signal", "cancel"]
StepStatus = Literal["open", "completed", "failed", "cancelled"]


class Step(TypedDict):
    name: str
    kind: StepKind
    status: StepStatus
    added: Annotated[Count, "Sorts the steps in the order in which they were added."]
    position: Annotated[Count | None, "The order in which the steps ended."]
    result: MaybeLarge
    result_bytes: NotRequired[LargeSize]
    result_unset: NotRequired[UnsetFields]
    error: str | None
    exception: DescribedException | None
    task_id: Annotated[Id | None, "The child or the dependency."]
    until: Annotated[Time | None, "The end of a sleep, or when a local step may run again."]
    created_at: Time
    finished_at: Time | None
    code_version: str | None
    inputs: NotRequired[Annotated[str, "The worker's digest of what the step was called with."]]
    compensates: NotRequired[Annotated[str, "What a compensation reacts to, or `cleanup`."]]
    failed_attempts: NotRequired[Annotated[Count, "How often a local step was left to a retry."]]
    pauses_after: NotRequired[
        Annotated[Count, "For an open local step that does not fail: the number of its attempts."]
    ]
    paused: NotRequired[Annotated[Literal[True], "The local step waits for a resume."]]
    limits: NotRequired[Annotated[dict[str, Count], "The limits that a local step waits for."]]
    starts_in: NotRequired[
        Annotated[float, "The limits have admitted an attempt, which starts in this many seconds."]
    ]
    message: NotRequired[
        Annotated[Literal[True], "The signal is a message, and no completion has named it as read."]
    ]


class StepPage(TypedDict):
    steps: Annotated[list[Step], "In the order of their last change."]
    status: TaskStatus
    progress: Any
    more: Annotated[bool, "Whether further steps follow at once."]
    next: Annotated[str, "The cursor after these steps. It is valid on every node."]
    after: Annotated[
        str | None,
        "The cursor that this page continues. If it is null, the page starts at the beginning: "
        "forget the steps that you have, because a retry or a restart may have discarded them.",
    ]
    restarts: Annotated[Count, "How often the task has restarted."]
    emitted: Annotated[Count, "How many of the values that it emits outside steps a replay skips."]
    discarded: Annotated[
        dict[str, Count],
        "How often a retry has discarded each function step since the last restart. It is empty "
        "unless `after` is null.",
    ]
    type: NotRequired[
        Annotated[str, "For the role `monitor`, with `--monitor-steps`: of the task."]
    ]
    warnings: NotRequired[Annotated[list[str], "Those of the task, if `after` is null."]]
    seen: NotRequired[Annotated[Count, "The last position that the handler has reacted to."]]
    unread: NotRequired[
        Annotated[
            list[Count],
            "The `added` of the signals that are unread, up to 100 of each name. It is missing "
            "while the handler runs, and after it has failed.",
        ]
    ]
    read: NotRequired[Annotated[dict[str, Count], "The signals that were read, by name."]]
    resumable: NotRequired[
        Annotated[
            dict[str, str],
            "If `after` is null: the `inputs` of each discarded step whose child can be resumed.",
        ]
    ]
    worker_lost: NotRequired[Annotated[bool, "Whether a worker was lost since the last step."]]
    cluster_full: NotRequired[Annotated[bool, "Present if the run may begin no further step."]]


class NewestStep(TypedDict):
    step: Annotated[Step | None, "Null if no such step has completed by the end of the wait."]


class Signalled(TypedDict):
    step: Annotated[str, "The step that stores the signal, such as `signal:approved#1`."]
    duplicate: NotRequired[Annotated[Literal[True], "The signal had already been stored."]]


class Sent(TypedDict):
    task_id: Annotated[Id, "The task that has got the message. It may hand it to a next task."]
    started: Annotated[bool, "Whether this request has submitted the task."]
    duplicate: NotRequired[Annotated[Literal[True], "The message had already been stored."]]
