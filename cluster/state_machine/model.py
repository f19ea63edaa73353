"""The replicated records: tasks, workers and leases, and their sort keys.

The records are plain data, and only the modules of `cluster.state_machine` change them. Times are
integer milliseconds. *Cluster time* advances only while there is a leader. *Wall time* always
advances and never goes backward. Each log entry carries both times (see `machine.py`). Wall time
plus `State.calendar_offset_ms` is calendar time.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from mypy_extensions import mypyc_attr

from quorate.cluster.state_machine.new_task import Extras, Kind

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.durations import TypeDurations
    from quorate.cluster.state_machine.records.gates import Gate
    from quorate.cluster.state_machine.records.queues import Queue
    from quorate.cluster.state_machine.records.sub_queues import Head, PartitionKey
    from quorate.cluster.state_machine.state import Space

# The maximum number of slots per worker. It is low enough that a single log entry can process all
# of a worker's tasks.
SLOTS_MAX: Final = 1_000
AHEAD_TYPES_MAX: Final = 100  # How many task types a worker may prefetch.
PAYLOAD_BYTES_MAX: Final = 1 << 20  # Limit for a payload, a result, an error or a progress report.
# A task becomes a dead letter when it is blamed for this many lost workers in a row.
DELIVERIES_KILLED_MAX = 3


class TaskStatus(StrEnum):
    """The status of a task. A `failed` task is a dead letter: it is not retried automatically."""

    SCHEDULED = "scheduled"
    BLOCKED = "blocked"
    PENDING = "pending"
    PROCESSING = "processing"
    RETRYING = "retrying"
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"
    EXPIRED = "expired"

    __hash__ = str.__hash__  # Faster in lookups than `Enum.__hash__`, which is a Python function.

    @property
    def is_final(self) -> bool:
        """Whether the task has ended. After that, only an explicit retry changes its status."""
        return self in FINAL


# Hot paths use these aliases, because each lookup of an enum member such as `TaskStatus.PENDING`
# takes 0.15 µs (Python 3.11).
PENDING: Final = TaskStatus.PENDING
PROCESSING: Final = TaskStatus.PROCESSING
RETRYING: Final = TaskStatus.RETRYING
SCHEDULED: Final = TaskStatus.SCHEDULED
COMPLETED: Final = TaskStatus.COMPLETED
FAILED: Final = TaskStatus.FAILED
FINAL: Final = frozenset({COMPLETED, FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED})
WAITING: Final = (SCHEDULED, TaskStatus.BLOCKED, PENDING, RETRYING)  # Neither running nor ended.

# How many bits of a `due_key` hold the task number. This is enough for 10^12 tasks.
_NUMBER_BITS: Final = 40


class WorkerStatus(StrEnum):
    """The status of a worker. A `lost` worker stays listed for a while and must register again."""

    ACTIVE = "active"
    DRAINING = "draining"
    LOST = "lost"


LOST: Final = WorkerStatus.LOST


@dataclass(slots=True, eq=False)
class Moment:
    """The position and timestamps of a log entry, shared by all records that the entry changes."""

    index: int
    term: int
    cluster_ms: int
    wall_ms: int
    tasks: int = 0  # How many tasks submitted in this log entry are still stored.

    @property
    def plain(self) -> tuple[int, int, int, int]:
        """The values as a tuple, for comparison."""
        return self.index, self.term, self.cluster_ms, self.wall_ms


class SharedKind:
    """The fields that many tasks share (a `Kind`), as one record that all these tasks refer to.

    The record also refers directly to the namespace and the queue, to avoid repeated lookups.
    """

    __slots__ = (
        "argument",
        "content_type",
        "durations",
        "gates",
        "gates_version",
        "head",
        "holds_key",
        "home",
        "is_limited",
        "level",
        "limits",
        "meta",
        "namespace",
        "partition_key",
        "plain",
        "policy",
        "priority",
        "queue",
        "requires",
        "schedule",
        "space",
        "tasks",
        "tenant",
        "type",
    )

    def __init__(self, plain: Kind, space: Space, home: Queue) -> None:
        self.plain = plain
        self.type = plain.type
        self.content_type = plain.content_type
        self.queue = plain.queue
        self.priority = plain.priority
        self.policy = plain.policy
        self.requires = plain.requires
        self.namespace = plain.namespace
        self.argument = plain.argument
        self.meta = plain.meta
        self.schedule = plain.schedule
        self.tenant = plain.tenant
        self.limits = plain.limits
        self.holds_key = plain.holds_key
        self.is_limited = plain.tenant is not None or bool(plain.limits)
        self.space = space
        self.home = home  # The queue that these tasks belong to.
        self.level = home.level(plain.priority)  # The queue's pending tasks of this priority.
        self.partition_key: PartitionKey = (plain.namespace, plain.queue, plain.requires)
        self.tasks = 0  # How many tasks share this record.
        # The wait and run times of this task type; None before the first run.
        self.durations: TypeDurations | None = None
        # The list (`SubQueue` or `Lane`) in which these tasks wait while they are pending. The
        # reference is valid only while at least one of them waits there.
        self.head: Head | None = None
        # A cache of the gates (concurrency and rate limiters) that apply to these tasks. It is
        # valid while `gates_version` equals `FlowControl.version`.
        self.gates: tuple[tuple[Gate, int], ...] = ()
        self.gates_version = 0

    @property
    def has_gates(self) -> bool:
        """Whether these tasks are subject to a named limit or to a limit of their queue."""
        home = self.home
        return len(self.limits) > 0 or home.gate is not None or home.tenant_gates is not None

    def submitted(self, pending: int, scheduled: int) -> None:
        """Add new tasks to the counts of their namespace and queue."""
        self.space.tally.submitted_ever += pending + scheduled
        self.home.size += pending + scheduled
        counts = self.space.tally.by_status
        counts[PENDING] += pending
        counts[SCHEDULED] += scheduled
        counts = self.home.by_status
        counts[PENDING] += pending
        counts[SCHEDULED] += scheduled

    def moved(self, before: TaskStatus, status: TaskStatus) -> None:
        """Update the counts of the namespace and the queue after a change of status."""
        counts = self.space.tally.by_status
        counts[before] -= 1
        counts[status] += 1
        counts = self.home.by_status
        counts[before] -= 1
        counts[status] += 1

    def __repr__(self) -> str:
        return repr(self.plain)


# The number of the failed attempt, its lease token, the description of the exception, and the
# version of the code that raised it.
RaisedException = tuple[int, int, bytes, str | None]


# In the compiled form, `acyclic` hides an object from the garbage collector. This saves 16 bytes
# and the collector's time for each task. `memory/freeing.py` frees these objects.
@mypyc_attr(acyclic=True)
@dataclass(slots=True, eq=False)
class Run:
    """Data about a task's runs. Details are kept only for the newest run.

    The record is created when the task's status first changes. `deliveries` counts all leases of
    the task. `attempts` counts only the runs that failed.
    """

    worker_id: str | None = None
    lease_token: int | None = None  # The token of the newest lease; kept after the task ends.
    # The lease token of the last accepted result or failure. It is used to detect duplicates.
    accepted_token: int | None = None
    # The lease token of a lost worker. A result or failure with this token is still accepted until
    # the task is leased again.
    late_token: int | None = None
    started_at_ms: int | None = None
    finished_at_ms: int | None = None
    retry_at_ms: int | None = None
    leased_at_ms: int | None = None  # Cluster time of the newest lease.
    attempts: int = 0
    deliveries: int = 0
    # How many workers in a row were lost while they ran the task. If `is_suspect` or `losses` is
    # set, only workers that had no other task are counted.
    killed: int = 0
    cancel_requested: bool = False
    progress: bytes | None = None
    progress_content_type: str | None = None
    result: bytes | None = None
    result_content_type: str | None = None
    error: str | None = None
    # Transitions after the submission, packed by `event_history.py`.
    timeline: tuple[Any, ...] = (0,)
    # Whether the task may have crashed its workers: see `suspects.py`.
    is_suspect: bool = False
    # The `Worker.number` of each worker that has failed to start the task since its last attempt.
    unstarted_by: tuple[int, ...] = ()
    # The exceptions of the newest failed attempts, oldest first.
    exceptions: tuple[RaisedException, ...] = ()
    code_version: str | None = None  # The version of the code that ran the task last.
    losses: int = 0  # How many workers in a row were lost while they ran the task.
    # For a suspect: how many suspects its worker may hold, including this one. 0: it is on trial.
    suspects_max: int = 0
    # How many workers were lost while they ran the task on trial, and other tasks beside it.
    killed_in_company: int = 0
    witness_of: str | None = None  # The task on trial beside which this one lost its last worker.
    timeout: int | None = None  # The cluster time at which the run times out, encoded by `due_key`.


@mypyc_attr(acyclic=True)
@dataclass(slots=True, eq=False)
class Task:
    """One task. It has few fields to save memory, since a million tasks may be waiting."""

    id: str
    payload: bytes
    kind: SharedKind
    extras: Extras | None
    status: TaskStatus
    created: Moment
    number: int  # Increases in the order of submission.
    turn: int = 0  # Sort key of waiting tasks, the lowest first: see `turn_of`.
    run_at_ms: int | None = None
    expires_at_ms: int | None = None  # Wall time at which the task expires if still waiting.
    # Whether `run_at_ms` was a future date at submission: see `calendar.py`.
    is_dated: bool = False
    # Whether the task holds the lock on its ordering key. While it does, other tasks with the same
    # key must wait (see `keys.py`).
    has_key: bool = False
    is_past_date: bool = False  # Whether `run_at_ms` was a date that had passed at submission.
    run: Run | None = None
    # The time of the task's next start, retry, expiry or removal, encoded by `due_key`. It is wall
    # time, except that a task waiting for a `run_at` date uses calendar time.
    timer: int | None = None


def blank_task(id_: str, payload: bytes, kind: SharedKind, created: Moment, number: int) -> Task:
    """Return a pending task with default values.

    Unlike `Task.__init__`, this function can be compiled by mypyc.
    """
    task = Task.__new__(Task)
    task.id, task.payload, task.kind = id_, payload, kind
    task.status, task.created, task.number, task.turn = PENDING, created, number, 0
    task.extras = task.run_at_ms = task.expires_at_ms = task.run = task.timer = None
    task.is_dated = task.has_key = task.is_past_date = False
    return task


def blank_run() -> Run:
    """Return the same as `Run()`. Unlike `Run.__init__`, this function can be compiled by mypyc."""
    run = Run.__new__(Run)
    run.worker_id = run.lease_token = run.accepted_token = run.late_token = run.timeout = None
    run.started_at_ms = run.finished_at_ms = run.retry_at_ms = run.leased_at_ms = None
    run.progress = run.progress_content_type = run.result = run.result_content_type = None
    run.error = run.code_version = run.witness_of = None
    run.attempts = run.deliveries = run.killed = 0
    run.losses = run.suspects_max = run.killed_in_company = 0
    run.cancel_requested = run.is_suspect = False
    run.timeline = (0,)
    run.unstarted_by = run.exceptions = ()
    return run


def key_of(task: Task) -> str | None:
    """The ordering key of *task*, if it has one."""
    return None if task.extras is None else task.extras.key


# The order of waiting tasks. Tasks with a higher priority go first, and tasks with the same
# priority go in order of arrival. A task that has waited long enough goes before newer tasks of
# higher priority, so no task starves.

# For each `AGEING_MS` of cluster time that a task waits, it effectively gains one priority level.
AGEING_MS: Final = 300_000
# A *place* is a unique, increasing sequence number derived from cluster time. A task gets one when
# it becomes pending, to record the order of arrival. It gets another when it ends, to record the
# order in which tasks ended.
PLACES_PER_MS: Final = 1 << 20
# The minimum gap between two `place` numbers. It is larger than the number of priorities.
PLACE_STEP: Final = 1 << 4
_TURNS_PER_LEVEL: Final = AGEING_MS * PLACES_PER_MS + 1

by_turn: Final = attrgetter("turn")


def turn_of(place: int, priority: int) -> int:
    """The sort key of a waiting task, computed from its arrival number (*place*) and priority.

    One priority level counts as much as arriving `AGEING_MS` earlier.

    No two tasks get the same key. Arrival numbers are multiples of `PLACE_STEP`, and the `+ 1` in
    `_TURNS_PER_LEVEL` gives each priority a different remainder modulo `PLACE_STEP`.
    """
    return place - priority * _TURNS_PER_LEVEL


def place_of(turn: int, priority: int) -> int:
    """The inverse of `turn_of`: recover a task's arrival number from its sort key."""
    return turn + priority * _TURNS_PER_LEVEL


def due_key(ms: int, number: int) -> int:
    """Pack a time and a task number into one integer that sorts by time, then by number."""
    return ms << _NUMBER_BITS | number


def due_ms(key: int) -> int:
    """The time in a `due_key`."""
    return key >> _NUMBER_BITS


@dataclass(slots=True, eq=False)
class Worker:
    """A worker's session. Its leases have no deadlines of their own and expire with the session."""

    id: str
    name: str
    namespace: str
    queues: tuple[str, ...]
    types: tuple[str, ...]  # If empty, the worker accepts all types.
    tags: tuple[str, ...]
    slots: int
    node: str  # The node that the worker is connected to, or that last received its heartbeat.
    status: WorkerStatus
    started_at_ms: int  # Wall time.
    last_heartbeat_ms: int  # Wall time.
    # The cluster time at which the session expires. For a lost worker, the time at which its record
    # is removed.
    deadline_ms: int
    leases: dict[int, str]  # Lease token -> task id, oldest lease first.
    # The sequence number of the latest `Offer`. Offers with a lower number are ignored.
    epoch: int = 0
    free_slots: int = 0  # How many more tasks the worker's latest `Offer` allows.
    is_standing: bool = False  # Whether a freed slot is refilled without a new `Offer`.
    tasks_processed: int = 0
    number: int = 0  # Increases in the order of registration.
    asked: int = 0  # The number of slots in the latest `Offer`.
    # The highest lease token in the cluster when the worker's latest `Offer` was applied. The
    # leases granted since then have higher tokens.
    epoch_token: int = 0
    # The token of the worker's newest lease. Among equally loaded workers, the worker with the
    # lowest token gets the next task.
    newest_token: int = 0
    is_silent: bool = False  # If true, the worker gets no tasks until it sends a message.
    # If true, the worker gets no other tasks, so that a task can run alone: see `isolation.py`.
    is_reserved: bool = False
    blocked_slots: int = 0  # How many slots cannot take tasks, according to the last heartbeat.
    code_version: str | None = None  # The version of the user's program, if the worker states it.
    attempts_failed: int = 0  # How many attempts failed. They also count in `tasks_processed`.
    # How many tasks of each type the worker wants to prefetch: see `Offer`.
    ahead: tuple[tuple[str, int], ...] = ()
    has_child_processes: bool = False  # Whether all handlers run in child processes.
    reserved_at_ms: int = 0  # The cluster time at which the newest reservation began.
    # The worker's sort key in its worker group. It is set only while the worker has free slots.
    seat: tuple[int, int, int] | None = None


class Lease(NamedTuple):
    """A leased task, with everything the worker needs to run it."""

    task_id: str
    token: int
    type: str
    queue: str
    payload: bytes
    content_type: str
    attempt: int
    timeout_ms: int | None
    meta: tuple[tuple[str, str], ...]
    traceparent: str | None
    priority: int
    cancel_requested: bool
    progress: bytes | None = None  # The latest progress report, from this run or an earlier run.
    progress_content_type: str | None = None
    argument: str | None = None  # The handler parameter that receives the payload.
    failed_starts: int = 0  # How many times in a row workers could not start the task.
    scheduled_for_ms: int | None = None  # When the schedule that submitted the task was due.
    waited_ms: int | None = None  # How long the task was pending, if it has a trace context.
