"""The types of events, and of the history of one task."""

from typing import Annotated, TypedDict

from quorate.base.values.constants import EVENT_KINDS
from quorate.protocol.types.values import (
    ClusterTime,
    Count,
    Id,
    Keywords,
    LeaseToken,
    Seconds,
    TaskStatus,
    Time,
)

EventKind = Annotated[str, Keywords(enum=list(EVENT_KINDS))]
EventDate = Annotated[Time | None, "Null for some events from before an upgrade."]
Actor = Annotated[str | None, "The name of the token that caused the event."]


class Event(TypedDict):
    position: Annotated[str, "A reader can resume after it, on any node."]
    index: Count
    term: Count
    time: ClusterTime
    date: EventDate
    kind: EventKind
    task_id: Id | None
    queue: Annotated[str | None, "For a key of the store, its bucket."]
    status: str | None
    worker_id: Id | None
    lease_token: LeaseToken | None
    attempt: Count | None
    error: str | None
    step: str | None
    key: Annotated[str | None, "A key of the store."]
    node: Annotated[str | None, "The node of the worker, or the new leader."]
    schedule: str | None
    by: Actor


class TaskEvent(TypedDict):
    position: str | None
    index: Count
    term: Count
    time: ClusterTime
    date: EventDate
    kind: EventKind
    status: TaskStatus
    worker_id: Id | None
    lease_token: LeaseToken | None
    attempt: Count | None
    error: str | None
    by: Actor


class Timeline(TypedDict):
    events: list[TaskEvent]
    count: Count
    dropped: Annotated[
        Count,
        "Number of old events that were discarded. They happened between the first and the second "
        "item of `events`.",
    ]


class TaskPath(TypedDict):
    index: Annotated[Count, "Index of the log entry that contains the submission."]
    term: Count
    received_by: Annotated[str | None, "The node that got the request."]
    appended_by: Annotated[str | None, "The leader that wrote the entry."]
    commit_seconds: Annotated[
        Seconds | None, "How long it took until a majority had the entry on disk."
    ]
