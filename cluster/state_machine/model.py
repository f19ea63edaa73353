"""The replicated records: tasks, workers and leases, and their sort keys.

Plain data: only the modules of `cluster.state_machine` change it. Times are integer milliseconds.
*Cluster time* advances only while there is a leader; *wall time* always advances and never goes
backward (the state machine receives both, see `machine.py`). Wall time plus
`State.calendar_offset_ms` is calendar time.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.cluster.state_machine.new_task import Extras, Kind

if TYPE_CHECKING:
    from quorate.cluster.state_machine.flow_control.gates import Gate
    from quorate.cluster.state_machine.scheduling.queues import Queue
    from quorate.cluster.state_machine.scheduling.sub_queues import Head, PartitionKey
    from quorate.cluster.state_machine.state import Space
    from quorate.cluster.state_machine.tasks.durations import TypeDurations

# The maximum number of slots per worker. It lets one log entry handle all of a worker's tasks.
SLOTS_MAX: Final = 1_000
AHEAD_TYPES_MAX: Final = 100  # How many task types a worker may prefetch.
PAYLOAD_BYTES_MAX: Final = 1 << 20  # Limit for a payload, a result, an error or a progress report.
DELIVERIES_KILLED_MAX = 3  # A task fails when this many of its workers in a row were lost.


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
        """Whether the task has ended: only an explicit retry changes its status again."""
        return self in FINAL


# Frequently called code uses these names, because `TaskStatus.PENDING` takes 0.15 µs (Python 3.11).
PENDING: Final = TaskStatus.PENDING
PROCESSING: Final = TaskStatus.PROCESSING
RETRYING: Final = TaskStatus.RETRYING
SCHEDULED: Final = TaskStatus.SCHEDULED
COMPLETED: Final = TaskStatus.COMPLETED
FAILED: Final = TaskStatus.FAILED
FINAL: Final = frozenset({COMPLETED, FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED})
WAITING: Final = (SCHEDULED, TaskStatus.BLOCKED, PENDING, RETRYING)  # Neither running nor ended.

_NUMBER_BITS: Final = 40  # The bits of a `due_key` for the task's number: enough for 10^12 tasks.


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
    tasks: int = 0  # How many of the tasks that this entry submitted are still kept.

    @property
    def plain(self) -> tuple[int, int, int, int]:
        """The values as a tuple, for comparison."""
        return self.index, self.term, self.cluster_ms, self.wall_ms


class SharedKind:
    """A kind of task, with references to its namespace and queue that save repeated lookups."""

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
        self.home = home  # The queue of the tasks of this kind.
        self.level = home.level(plain.priority)  # The queue's pending tasks of this priority.
        self.partition_key: PartitionKey = (plain.namespace, plain.queue, plain.requires)
        self.tasks = 0  # How many tasks have this kind.
        # The wait and run times of this task type; None before the first run.
        self.durations: TypeDurations | None = None
        # The sub-queue or lane that holds the pending tasks of this kind. It is valid only while
        # there are such tasks.
        self.head: Head | None = None
        # A cache of the gates that these tasks must pass, and the `FlowControl.version` of the
        # cache.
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


@dataclass(slots=True, eq=False)
class Run:
    """Data about a task's runs. Details are kept only for the newest run.

    It is created when the task is leased for the first time, or ends without a lease.
    `deliveries` counts all leases of the task, `attempts` only failed runs.
    """

    worker_id: str | None = None
    lease_token: int | None = None  # The token of the newest lease; kept after the task ends.
    accepted_token: int | None = None  # The token whose outcome was accepted, to recognize repeats.
    # The token of a lost worker, which is accepted until the task is leased again.
    late_token: int | None = None
    started_at_ms: int | None = None
    finished_at_ms: int | None = None
    retry_at_ms: int | None = None
    leased_at_ms: int | None = None  # Cluster time of the newest lease.
    attempts: int = 0
    deliveries: int = 0
    # How many workers in a row were lost while they ran the task. For a suspect, only losses while
    # it ran alone are counted.
    killed: int = 0
    cancel_requested: bool = False
    progress: bytes | None = None
    progress_content_type: str | None = None
    result: bytes | None = None
    result_content_type: str | None = None
    error: str | None = None
    # Transitions after the submission, packed by `event_history.py`.
    timeline: tuple[Any, ...] = (0,)
    # Whether the task must run in isolation because its worker was lost: see `suspects.py`.
    is_suspect: bool = False
    # The numbers of the workers that could not start the task since its last attempt.
    unstarted_by: tuple[int, ...] = ()
    # The exceptions of the newest failed attempts, oldest first.
    exceptions: tuple[RaisedException, ...] = ()
    code_version: str | None = None  # The version of the code that ran the task last.
    timeout: int | None = None  # When the run times out, in cluster time: a `due_key`.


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
    # Whether the task holds its key, which blocks other tasks with that key: see `keys.py`.
    has_key: bool = False
    run: Run | None = None
    timer: int | None = None  # Next start, retry, expiry or removal, in wall time: a `due_key`.


def blank_task(id_: str, payload: bytes, kind: SharedKind, created: Moment, number: int) -> Task:
    """Return a pending task with default values. Unlike `Task.__init__`, this can be compiled."""
    task = Task.__new__(Task)
    task.id, task.payload, task.kind = id_, payload, kind
    task.status, task.created, task.number, task.turn = PENDING, created, number, 0
    task.extras = task.run_at_ms = task.expires_at_ms = task.run = task.timer = None
    task.is_dated = task.has_key = False
    return task


def blank_run() -> Run:
    """Return the same as `Run()`. Unlike `Run.__init__`, this can be compiled."""
    run = Run.__new__(Run)
    run.worker_id = run.lease_token = run.accepted_token = run.late_token = run.timeout = None
    run.started_at_ms = run.finished_at_ms = run.retry_at_ms = run.leased_at_ms = None
    run.progress = run.progress_content_type = run.result = run.result_content_type = None
    run.error = run.code_version = None
    run.attempts = run.deliveries = run.killed = 0
    run.cancel_requested = run.is_suspect = False
    run.timeline = (0,)
    run.unstarted_by = run.exceptions = ()
    return run


def key_of(task: Task) -> str | None:
    """The key of *task*, if any."""
    return None if task.extras is None else task.extras.key


# The order of waiting tasks. Tasks with a higher priority go first, and tasks with the same
# priority go in order of arrival. Waiting makes up for a lower priority, so no task waits forever.

# Waiting this long, in cluster time, is worth as much as one priority level.
AGEING_MS: Final = 300_000
# A *place* is a unique, increasing sequence number derived from cluster time. A task gets a place
# when it becomes pending, and a new one when it ends.
PLACES_PER_MS: Final = 1 << 20
# The minimum gap between two `place` numbers. It is larger than the number of priorities.
PLACE_STEP: Final = 1 << 4
_TURNS_PER_LEVEL: Final = AGEING_MS * PLACES_PER_MS + 1

by_turn: Final = attrgetter("turn")


def turn_of(place: int, priority: int) -> int:
    """A sort key for waiting tasks, unique for each place and priority.

    One priority level counts as much as arriving `AGEING_MS` earlier. The extra 1 for each level
    prevents equal keys, because places are multiples of `PLACE_STEP`, which is larger than the
    number of priorities.
    """
    return place - priority * _TURNS_PER_LEVEL


def place_of(turn: int, priority: int) -> int:
    """The inverse of `turn_of`: recover a task's arrival position from its sort key."""
    return turn + priority * _TURNS_PER_LEVEL


def due_key(ms: int, number: int) -> int:
    """A sort key: by time, then by task number."""
    return ms << _NUMBER_BITS | number


def due_ms(key: int) -> int:
    """The time in a `due_key`."""
    return key >> _NUMBER_BITS


@dataclass(slots=True, eq=False)
class Worker:
    """A worker's session. The session has a deadline; its leases have none."""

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
    deadline_ms: int  # Cluster time at which the session is lost, or a lost worker is forgotten.
    leases: dict[int, str]  # Lease token -> task id, oldest lease first.
    epoch: int = 0  # The epoch of the newest offer; older offers are ignored.
    free_slots: int = 0  # How many more tasks the worker's latest `Offer` allows.
    is_standing: bool = False  # Whether a freed slot is refilled without a new `Offer`.
    tasks_processed: int = 0
    number: int = 0  # Increases in the order of registration.
    asked: int = 0  # The slots stated in the newest offer.
    # The highest lease token at the time of the worker's newest offer. Leases granted under this
    # offer have higher tokens.
    epoch_token: int = 0
    # The token of the worker's newest lease. Among equally loaded workers, the worker with the
    # lowest token gets the next task.
    newest_token: int = 0
    is_silent: bool = False  # If true, the worker gets no tasks until it sends a message.
    # If true, the worker gets no other task until it has run a suspect task in isolation.
    is_reserved: bool = False
    blocked_slots: int = 0  # How many slots cannot take tasks, according to the last heartbeat.
    code_version: str | None = None  # The version of the user's program, if the worker states it.
    attempts_failed: int = 0  # Failed attempts; `tasks_processed` includes them.
    # How many tasks of each type the worker wants to prefetch: see `Offer`.
    ahead: tuple[tuple[str, int], ...] = ()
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
