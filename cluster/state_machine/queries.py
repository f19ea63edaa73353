"""The queries of the state machine.

Each query is a frozen dataclass, whose type parameter is the type of its answer.

Queries never change the state. Answers are frozen copies. A query for a list examines a limited
number of records and returns a cursor for the next page.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.event_history import Entry
from quorate.cluster.state_machine.events import Event, Position
from quorate.cluster.state_machine.model import Lease, RaisedException, TaskStatus, WorkerStatus
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE, Extras, Kind
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.durations import DurationsRow
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, QueueSettings
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter

A_co = TypeVar("A_co", covariant=True)
# Whether the reader may see the queue with this name. A list leaves out all other queues.
Sees = Callable[[str], bool]

EXAMINED_MAX = 5_000  # How many records one query may examine, whether they match or not.
FAILURE_STEPS = 30  # The number of time buckets in the histogram of failures.
FAILURE_STEP_MS = 120_000  # The length of one time bucket.


@dataclass(frozen=True, slots=True)
class Query(Generic[A_co]):
    """A question about the state; A_co is the type of its answer."""


class TaskView(NamedTuple):
    """A task as it was when the query was answered. Times are calendar time in milliseconds."""

    id: str
    type: str
    payload: bytes
    content_type: str
    queue: str
    priority: int
    kind: Kind  # This record and the next have all options of the task.
    extras: Extras | None
    meta: tuple[tuple[str, str], ...]  # The task's own metadata, or else that of its type.
    traceparent: str | None
    submitted_by: str | None
    status: TaskStatus
    created_at_ms: int
    run_at_ms: int | None
    started_at_ms: int | None
    finished_at_ms: int | None
    retry_at_ms: int | None
    attempts: int
    deliveries: int
    worker_id: str | None
    lease_token: int | None
    progress: bytes | None
    progress_content_type: str | None
    result: bytes | None
    result_content_type: str | None
    error: str | None
    cancel_requested: bool
    waiting_for: str | None  # Why a pending task is not leased yet: see `waiting.py`.
    waiting_detail: str | None
    exceptions: tuple[RaisedException, ...] = ()  # The exceptions of the newest failed attempts.
    code_version: str | None = None  # The version of the code that ran the task last.
    schedule: str | None = None  # The schedule that submitted the task.


class RunningTask(NamedTuple):
    """A task that a worker runs."""

    id: str
    type: str
    started_at_ms: int | None


class WorkerView(NamedTuple):
    """A worker's session as it was when the query was answered."""

    id: str
    name: str
    status: WorkerStatus
    queues: tuple[str, ...]
    tags: tuple[str, ...]
    types: tuple[str, ...]
    slots: int
    running: tuple[RunningTask, ...]  # The worker's tasks, in the order in which they were leased.
    tasks_processed: int
    started_at_ms: int
    last_heartbeat_ms: int
    node: str
    epoch: int  # The sequence number of the worker's latest `Offer`.
    blocked_slots: int
    code_version: str | None
    attempts_failed: int
    leased_ahead: int = 0  # How many prefetched tasks are waiting in the worker for a slot.
    has_child_processes: bool = False

    @property
    def current_tasks(self) -> tuple[str, ...]:
        """The ids of the tasks that the worker is running."""
        return tuple([task.id for task in self.running])


class TaskPage(NamedTuple):
    """Tasks, newest first, and the cursor of the next page."""

    tasks: tuple[TaskView, ...]
    next: int | None


class WorkerPage(NamedTuple):
    """Workers, oldest first, and the cursor of the next page."""

    workers: tuple[WorkerView, ...]
    next: int | None


class Counts(NamedTuple):
    """Task counts by status and in total, the active workers and their blocked slots."""

    by_status: tuple[tuple[TaskStatus, int], ...]  # All statuses, in the order of the enumeration.
    completed_ever: int
    workers_active: int
    submitted_ever: int
    slots_blocked: int


class TaskTimeline(NamedTuple):
    """A task's transitions: the submission, and the newest of the later transitions."""

    entries: tuple[Entry, ...]
    dropped: int  # How many entries were dropped between `entries[0]` and `entries[1]`.
    # The position of each entry's event; None if the event is no longer kept.
    positions: tuple[Position | None, ...]


class EventSpan(NamedTuple):
    """The range of events that are kept. All events after the position `oldest` can be read."""

    oldest: Position  # The position of the event that was dropped last.
    newest: Position


class Events(NamedTuple):
    """All events after the requested position, in order, up to the limit."""

    events: tuple[Event, ...]


class EventsGone(NamedTuple):
    """Some of the requested events are no longer kept."""

    oldest: Position  # All events after this position are kept.


@dataclass(frozen=True, slots=True)
class GetTask(Query[TaskView | None]):
    """One task; None if it does not exist."""

    task_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ListTasks(Query[TaskPage]):
    """The tasks that match, newest first."""

    filter: TaskFilter = ANY_TASK
    limit: int = 50
    cursor: int | None = None  # The `next` cursor of the previous page.
    namespace: str = DEFAULT_NAMESPACE
    sees: Sees | None = None


class TaskCount(NamedTuple):
    """How many of the examined tasks match, and the cursor to continue from."""

    matching: int
    next: int | None


@dataclass(frozen=True, slots=True)
class CountTasks(Query[TaskCount]):
    """The number of tasks that `ActOnTasks` would change."""

    action: OperationKind
    filter: TaskFilter
    cursor: int | None = None  # The `next` cursor of the previous answer.
    namespace: str = DEFAULT_NAMESPACE


class FailureGroup(NamedTuple):
    """Dead letters of one type whose errors have the same pattern. Times are as in `TaskView`."""

    type: str
    pattern: str  # See `error_patterns.py`.
    # The first line of the error message, if that line is short and the same for all these tasks.
    # Otherwise this field repeats `pattern`.
    error: str
    failures: int
    first_ms: int  # When the first of these tasks failed.
    last_ms: int
    task_id: str  # The task that failed last.
    # The number of failures in each of the `FAILURE_STEPS` time buckets, oldest first.
    steps: tuple[int, ...]


class Failures(NamedTuple):
    """The examined dead letters in groups, and the cursor to continue from."""

    groups: tuple[FailureGroup, ...]
    next: int | None


@dataclass(frozen=True, slots=True)
class ListFailures(Query[Failures]):
    """The matching dead letters, grouped by task type and error pattern, newest first."""

    filter: TaskFilter = ANY_TASK
    cursor: int | None = None  # The `next` cursor of the previous answer.
    namespace: str = DEFAULT_NAMESPACE
    # The end of the last time bucket, in calendar time. Later failures also count in that bucket.
    until_ms: int = 0


@dataclass(frozen=True, slots=True)
class GetWorker(Query[WorkerView | None]):
    """One worker; None if it does not exist."""

    worker_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ListWorkers(Query[WorkerPage]):
    """All workers, oldest first. Recently lost workers are included."""

    limit: int = 1_000
    cursor: int | None = None  # The `next` cursor of the previous page.
    namespace: str = DEFAULT_NAMESPACE
    sees: Sees | None = None


@dataclass(frozen=True, slots=True)
class WorkerLeases(Query[tuple[Lease, ...]]):
    """The current leases of a worker, in the order in which they were granted."""

    worker_id: str
    # Include only the leases whose token is greater than this. Older leases are not scanned.
    above: int = 0
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Count(Query[Counts]):
    """The counters of a namespace. They are kept up to date, so this needs no scan."""

    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ListDurations(Query[tuple[DurationsRow, ...]]):
    """How long the tasks of each type waited and ran."""

    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Timeline(Query[TaskTimeline | None]):
    """A task's transitions; None if the task does not exist."""

    task_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Span(Query[EventSpan]):
    """The range of events that are kept."""


@dataclass(frozen=True, slots=True)
class EventsAfter(Query[Events | EventsGone]):
    """The events that follow a position, up to *limit*.

    The answer is empty if this node has not yet applied the log up to that position.
    """

    position: Position
    limit: int = event_history.EVENTS_MAX


class QueueView(NamedTuple):
    """A queue as it was when the query was answered."""

    name: str
    is_paused: bool
    by_status: tuple[tuple[TaskStatus, int], ...]  # All statuses, in the order of the enumeration.
    pending_since_ms: int | None  # Cluster time at which its oldest pending task became pending.
    settings: QueueSettings = NO_SETTINGS


class QueuePage(NamedTuple):
    """A page of queues, sorted by name, and the cursor of the next page."""

    queues: tuple[QueueView, ...]
    next: str | None


class DeadPage(NamedTuple):
    """Dead letters in the order in which they failed, and the cursor of the next page."""

    tasks: tuple[TaskView, ...]
    total: int  # How many dead letters match, on all pages together.
    next: int | None


class OperationView(NamedTuple):
    """An operation's progress.

    `done` may never reach `total`, because a task that was counted at the start can change its
    status before the operation gets to it.
    """

    id: str
    kind: OperationKind
    queue: str | None
    type: str | None
    done: int
    total: int
    is_finished: bool


@dataclass(frozen=True, slots=True)
class GetQueue(Query[QueueView | None]):
    """One queue; None if it has no tasks, has no settings and is not paused."""

    queue: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ListQueues(Query[QueuePage]):
    """The queues that have tasks or settings, or are paused."""

    limit: int = 50
    cursor: str | None = None  # The `next` cursor of the previous page.
    namespace: str = DEFAULT_NAMESPACE
    sees: Sees | None = None


@dataclass(frozen=True, slots=True)
class ListDead(Query[DeadPage]):
    """The dead letters that match every given filter."""

    queue: str | None = None
    type: str | None = None
    limit: int = 50
    cursor: int | None = None  # The `next` cursor of the previous page.
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class GetOperation(Query[OperationView | None]):
    """One operation; None if it never existed or finished long ago."""

    operation_id: str
    namespace: str = DEFAULT_NAMESPACE
