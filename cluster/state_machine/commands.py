"""The commands of the state machine.

Each command is a frozen dataclass, whose type parameter is the type of its reply.

Commands are stored in the log, with their fields in the order of declaration. A new field must
therefore be added at the end and have a default. `op` is the command's name on the wire and in
`/cluster/log`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, ClassVar, Generic, NamedTuple, TypeVar

from quorate.cluster.state_machine.model import Lease, TaskStatus
from quorate.cluster.state_machine.new_task import (
    DEFAULT_NAMESPACE,
    UNKNOWN_CONTENT_TYPE,
    NewTask,
    TypeOptions,
)

R_co = TypeVar("R_co", covariant=True)


class Refusal(StrEnum):
    """Why a command was refused.

    A refused command changes no state, except that the outcome of a run that has timed out shows
    that the run is over (`tasks/overruns.py`).
    """

    TASK_UNKNOWN = "task_unknown"
    WORKER_UNKNOWN = "worker_unknown"  # The cluster knows no such worker: it must register.
    WORKER_LOST = "worker_lost"  # The worker's session has ended: it must register again.
    LEASE_LOST = "lease_lost"  # A newer lease superseded the token, or the lease was revoked.
    ID_CONFLICT = "id_conflict"  # The id belongs to a task with a different body.
    NOT_CANCELLABLE = "not_cancellable"
    NOT_RETRYABLE = "not_retryable"
    NOT_REMOVABLE = "not_removable"
    QUEUES_FULL = "queues_full"  # Too many queues are paused or have settings.
    OPERATION_CONFLICT = "operation_conflict"  # The id belongs to a different operation.
    OPERATIONS_FULL = "operations_full"  # Too many operations are unfinished.
    # The idempotency key was already used with a different body.
    IDEMPOTENCY_CONFLICT = "idempotency_conflict"
    IDEMPOTENCY_FULL = "idempotency_full"  # Too many idempotency keys are stored.
    TOO_LARGE = "too_large"  # A result, an error or a progress report is too large.
    CLUSTER_FULL = "cluster_full"  # The memory quota for tasks is used up.
    UPGRADE_PENDING = "upgrade_pending"  # The command needs a later state machine version.
    SCHEDULE_UNKNOWN = "schedule_unknown"
    SCHEDULES_FULL = "schedules_full"  # There are too many schedules.
    QUEUE_FULL = "queue_full"  # The queue has reached its `max_length`.
    LIMIT_UNKNOWN = "limit_unknown"
    LIMITS_FULL = "limits_full"  # Too many concurrency and rate limits are defined.


class Refused(NamedTuple):
    """The reply to a refused command: an error code and a message with the details."""

    refusal: Refusal
    detail: str
    # Only for the refusals of versions 1 to 3, whose hash covers the message as it was released:
    # the name of that message in `hashing.py`, and the values in it.
    cause: tuple[Any, ...] = ()


@dataclass(frozen=True, slots=True)
class Command(Generic[R_co]):
    """A change of the state; R_co is the type of its reply."""

    op: ClassVar[str]


class SubmittedTask(NamedTuple):
    """The reply for one task: its id and whether it existed already."""

    task_id: str
    # None if the submission is a duplicate of a task that has since been removed.
    status: TaskStatus | None
    is_duplicate: bool


class Submitted(NamedTuple):
    """One reply per task, in the same order as the tasks in the command."""

    tasks: tuple[SubmittedTask, ...]


@dataclass(frozen=True, slots=True)
class Submit(Command[Submitted | Refused]):
    """Add all the tasks, or none.

    A task is a duplicate if an earlier task had the same body and the same id or idempotency key. A
    duplicate is not added, and the reply names the earlier task instead.
    """

    op: ClassVar[str] = "submit"
    tasks: tuple[NewTask, ...]
    # The patterns of the queues that the submitter may see; None: all queues. The tasks of other
    # queues never count as earlier tasks.
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 4})


@dataclass(frozen=True, slots=True)
class SubmitEach(Command[tuple[SubmittedTask | Refused, ...]]):
    """Add the tasks of several independent submissions. Each is accepted or refused separately."""

    op: ClassVar[str] = "submit"
    tasks: tuple[NewTask, ...]
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 4})  # As in `Submit`.


class Registered(NamedTuple):
    """The worker has a session, which heartbeats extend."""

    worker_id: str


@dataclass(frozen=True, slots=True)
class Register(Command[Registered | Refused]):
    """Start a worker's session. Repeating the command with the same id changes nothing.

    The id of a lost worker is refused: a new session needs a new id. The number of slots is capped
    at `SLOTS_MAX`.
    """

    op: ClassVar[str] = "register"
    worker_id: str
    name: str
    queues: tuple[str, ...]
    types: tuple[str, ...]  # If empty, the worker accepts all types.
    tags: tuple[str, ...]
    slots: int
    node: str
    namespace: str = DEFAULT_NAMESPACE
    # The version of the user's program.
    code_version: str | None = field(default=None, metadata={"since": 3})
    # Whether all handlers run in child processes, so that they seldom crash the worker.
    has_child_processes: bool = field(default=False, metadata={"since": 4})


class Offered(NamedTuple):
    """The reply to an `Offer`: the leases that the worker got with this offer and still holds."""

    leases: tuple[Lease, ...]


@dataclass(frozen=True, slots=True)
class Offer(Command[Offered | Refused]):
    """Set how many tasks the worker accepts.

    *slots* is a total, not an increment, so repeating the command has no further effect. If it is
    higher than the number of slots with which the worker registered, the registered number applies.

    With `is_standing` (WebSocket), the worker gets a task whenever it holds fewer than *slots*.
    Without `is_standing` (long poll), the worker gets up to *slots* more tasks, and then none until
    its next offer. *epoch* is a sequence number that orders a worker's offers. An offer with a
    higher epoch replaces the previous offer, so a new offer of 0 slots stops further tasks. An
    offer with an older epoch changes nothing. Repeating the current epoch returns the leases that
    this offer has already produced.

    *ahead* holds `(task type, count)` pairs for prefetching. The worker gets tasks of such a type
    even without a free slot, until it holds *count* more tasks than it has slots.
    """

    op: ClassVar[str] = "offer"
    worker_id: str
    epoch: int
    slots: int
    is_standing: bool
    namespace: str = DEFAULT_NAMESPACE
    ahead: tuple[tuple[str, int], ...] = field(default=(), metadata={"since": 3})


class Renewed(NamedTuple):
    """The reply to a heartbeat: tasks to cancel, tokens of lost leases, and whether to drain."""

    cancel: tuple[str, ...]
    lost: tuple[int, ...]
    drain: bool


@dataclass(frozen=True, slots=True)
class Heartbeat(Command[Renewed | Refused]):
    """Extend the session.

    Leases that the heartbeat does not list are revoked if they are older than a heartbeat interval.
    If it lists a lease that has timed out, the run goes on and keeps its key and its limits.
    *blocked_slots* is the number of slots that cannot take tasks. A slot is blocked if its handler
    keeps running after it was told to stop, or if a handler blocks the whole worker.
    """

    op: ClassVar[str] = "heartbeat"
    worker_id: str
    lease_tokens: tuple[int, ...]
    node: str
    namespace: str = DEFAULT_NAMESPACE
    # If false, the heartbeat only extends the session and says nothing about leases.
    names_leases: bool = field(default=True, metadata={"since": 3})
    blocked_slots: int = field(default=0, metadata={"since": 3})


class Left(NamedTuple):
    """The session has ended; these tasks were returned to their queues."""

    task_ids: tuple[str, ...]


class Draining(NamedTuple):
    """The worker gets no more tasks, but still runs the tasks with these ids."""

    task_ids: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Drain(Command[Draining | Refused]):
    """Give a worker no more tasks and let it finish those it holds. A repeat changes nothing."""

    op: ClassVar[str] = "drain"
    worker_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Leave(Command[Left | Refused]):
    """End a worker's session at once and return its tasks to their queues."""

    op: ClassVar[str] = "leave"
    worker_id: str
    namespace: str = DEFAULT_NAMESPACE


class Accepted(NamedTuple):
    """The command was accepted, either now or when the same command was sent before."""

    task_id: str
    status: TaskStatus
    is_duplicate: bool = False


@dataclass(frozen=True, slots=True)
class Complete(Command[Accepted | Refused]):
    """Accept a result, unless a newer lease has superseded the token."""

    op: ClassVar[str] = "complete"
    task_id: str
    lease_token: int
    result: bytes
    content_type: str = UNKNOWN_CONTENT_TYPE
    namespace: str = DEFAULT_NAMESPACE


class BatchCompleted(NamedTuple):
    """The lease tokens of the results that were refused. All other results were accepted."""

    refused: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class CompleteBatch(Command[BatchCompleted]):
    """Do the same as a `Complete` for each result. Since state machine version 3."""

    op: ClassVar[str] = "complete_batch"
    results: tuple[tuple[str, int, bytes], ...]  # Task id, lease token and result.
    content_type: str = UNKNOWN_CONTENT_TYPE
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Fail(Command[Accepted | Refused]):
    """Count a failed attempt: retry after the backoff, or make the task a dead letter.

    *started* is false if the handler could not start because the task is incompatible with the
    worker's code. In that case no attempt is counted, and the task is retried for several minutes,
    on another worker if possible.
    """

    op: ClassVar[str] = "fail"
    task_id: str
    lease_token: int
    error: str
    retry: bool = True
    namespace: str = DEFAULT_NAMESPACE
    started: bool = field(default=True, metadata={"since": 3})
    # The description of the handler's exception.
    exception: bytes | None = field(default=None, metadata={"since": 3})


@dataclass(frozen=True, slots=True)
class Release(Command[Accepted | Refused]):
    """Return an unfinished task to its old queue position, without counting an attempt."""

    op: ClassVar[str] = "release"
    task_id: str
    lease_token: int
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Report(Command[Accepted | Refused]):
    """Set a running task's progress."""

    op: ClassVar[str] = "report"
    task_id: str
    lease_token: int
    progress: bytes
    content_type: str = UNKNOWN_CONTENT_TYPE
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Cancel(Command[Accepted | Refused]):
    """Cancel a waiting task immediately. If the task is running, ask its worker to stop it."""

    op: ClassVar[str] = "cancel"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Retry(Command[Accepted | Refused]):
    """Return a failed, cancelled or expired task to its queue and reset its attempts."""

    op: ClassVar[str] = "retry"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE


class Ticked(NamedTuple):
    """How many due actions, such as timeouts and retries, were processed."""

    units: int


@dataclass(frozen=True, slots=True)
class Tick(Command[Ticked]):
    """Process the actions that are due, such as timeouts and retries.

    The leader proposes this command when the state machine's next deadline is reached.
    """

    op: ClassVar[str] = "tick"


@dataclass(frozen=True, slots=True)
class BeginTerm(Command[Ticked]):
    """The first command of a term. It gives every worker at least `lease_ms` to send a heartbeat.

    The command carries the leader's settings, because all nodes must use the same settings.
    """

    op: ClassVar[str] = "begin_term"
    node: str | None = None  # The new leader.
    lease_ms: int | None = None  # How long a session lasts without a heartbeat; None: unchanged.
    heartbeat_ms: int | None = None  # How often a worker must send a heartbeat; None: unchanged.
    memory_bytes_max: int | None = None  # Memory limit of the state on each node; None: unchanged.


class Noted(NamedTuple):
    """The command was applied; `is_news` is False if it changed nothing."""

    is_news: bool


@dataclass(frozen=True, slots=True)
class Suspend(Command[Noted]):
    """Give no new tasks to the workers of a node that the leader cannot reach."""

    op: ClassVar[str] = "suspend_node"
    node: str


@dataclass(frozen=True, slots=True)
class Resume(Command[Noted]):
    """Give tasks to the workers of a node again."""

    op: ClassVar[str] = "resume_node"
    node: str


@dataclass(frozen=True, slots=True)
class SetCalendar(Command[Noted]):
    """Set the offset of calendar time from wall time, as measured by a majority of the nodes."""

    op: ClassVar[str] = "set_calendar"
    offset_ms: int
    # Whether the clocks were set back while time passed that no node has measured.
    hides_outage: bool = field(default=False, metadata={"since": 4})


@dataclass(frozen=True, slots=True)
class SetKeyRetention(Command[Noted]):
    """Set how long idempotency keys are remembered, including the keys that are stored already.

    The leader proposes its own setting. Since state machine version 4.
    """

    op: ClassVar[str] = "set_key_retention"
    retention_ms: int


@dataclass(frozen=True, slots=True)
class RaiseVersion(Command[Noted]):
    """Switch to a later state machine version, which every member supports."""

    op: ClassVar[str] = "raise_version"
    version: int


@dataclass(frozen=True, slots=True)
class Signed(Command[R_co]):
    """Apply another command, and record the sender's name (*by*) in the events that it causes.

    Since state machine version 3.

    If the command starts a bulk operation, the later events of that operation get the same name.
    """

    op: ClassVar[str] = "signed"
    command: Command[R_co]
    by: str


@dataclass(frozen=True, slots=True)
class NoteChange(Command[Noted]):
    """Add an event for a cluster change that has no command of its own, such as a new member.

    Since state machine version 3.
    """

    op: ClassVar[str] = "note_change"
    change: str  # Such as "member added".
    node: str | None


@dataclass(frozen=True, slots=True)
class SetTypeOptions(Command[Noted]):
    """Replace the default options of the task types that a registering worker lists.

    If a type is in *types* but has no entry in *options*, its stored options are removed. Since
    state machine version 3.
    """

    op: ClassVar[str] = "set_type_options"
    types: tuple[str, ...]
    options: tuple[TypeOptions, ...]
    namespace: str = DEFAULT_NAMESPACE
