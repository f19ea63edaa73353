"""The types of responses with a task's emitted values, its log lines and its changes."""

from typing import Annotated, Any, Literal, TypedDict

from quorate.protocol.types.tasks import Task
from quorate.protocol.types.values import Count, TaskStatus, Time


class Appended(TypedDict):
    success: Literal[True]
    added: Annotated[Count, "How many of the items were new."]


class LogLine(TypedDict):
    time: Time
    attempt: Count
    run: Annotated[Count, "Which run has logged it. One attempt may have several runs."]
    level: str
    logger: str
    message: str


class Logs(TypedDict):
    lines: list[LogLine]
    dropped: Annotated[Count, "How many older lines are no longer kept."]


class TaskChange(TypedDict):
    task: Task
    next: Annotated[str, "It differs from `cursor` if status, progress or steps have changed."]


class OutputItem(TypedDict):
    run: Annotated[Count, "The `deliveries` of the task or the child when it emitted the value."]
    step: Annotated[str | None, "The step whose function or child has emitted the value."]
    value: Any


class Output(TypedDict):
    items: list[OutputItem]
    next: Annotated[str, "The cursor after these items. It is valid on every node."]
    status: Annotated[
        TaskStatus,
        "The task's status at `next`. It is never final while more items follow, so the output is "
        "complete when the status is final.",
    ]
    restarted: Annotated[
        bool, "A new run has replaced the values before `cursor`: discard them, then use `items`."
    ]
    rewound: Annotated[Count, "With `replace=newest`: discard this many values before `cursor`."]
