"""What all commands have in common, and the commands that belong to no feature.

Each command is a frozen dataclass, whose type parameter is the type of its reply. A feature keeps
its commands in its folder, and registers them with a decorator on their handlers (`registry.py`).

Commands are stored in the log, with their fields in the order of declaration. A new field must
therefore be added at the end and have a default. `op` is the command's name on the wire and in
`/cluster/log`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, ClassVar, Generic, NamedTuple, TypeVar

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
    TASK_DELETED = "task_deleted"  # The idempotency key belongs to a task that was deleted.
    IDEMPOTENCY_FULL = "idempotency_full"  # Too many idempotency keys are stored.
    TOO_LARGE = "too_large"  # A result, an error or a progress report is too large.
    CLUSTER_FULL = "cluster_full"  # The memory or disk quota is used up.
    UPGRADE_PENDING = "upgrade_pending"  # The command needs a later state machine version.
    SCHEDULE_UNKNOWN = "schedule_unknown"
    SCHEDULES_FULL = "schedules_full"  # There are too many schedules.
    QUEUE_FULL = "queue_full"  # The queue has reached its `max_length`.
    LIMIT_UNKNOWN = "limit_unknown"
    LIMIT_IN_USE = "limit_in_use"  # Unfinished tasks name the limit.
    LIMIT_UNUSED = "limit_unused"  # A task may pause only its own limits.
    # Other modules own the limit, queue or schedule, and have declared other settings.
    OWNED_BY_OTHERS = "owned_by_others"
    LIMITS_FULL = "limits_full"  # Too many concurrency and rate limits are defined.
    SETTINGS_INVALID = "settings_invalid"  # Together with the stored settings that it keeps.
    TASK_ENDED = "task_ended"  # The task takes no more signals.
    STEPS_FULL = "steps_full"  # The task has too many steps for another signal.
    STEP_UNKNOWN = "step_unknown"
    CLOCK_AHEAD = "clock_ahead"
    DEPENDENCY_UNKNOWN = "dependency_unknown"
    UPLOAD_UNKNOWN = "upload_unknown"  # It has expired, was used, or belongs to someone else.
    UPLOAD_CONFLICT = "upload_conflict"  # A chunk is out of order, or differs from the stored one.
    FORBIDDEN = "forbidden"  # The submitter may not see the queue of the task's type.
    IN_MAINTENANCE = "in_maintenance"  # The cluster takes no new work in maintenance mode.
    TENANT_ERASING = "tenant_erasing"  # An operation is erasing the tenant of a new task.
    TYPE_REFUSED = "type_refused"  # An operator has refused new tasks of this type.
    TYPES_FULL = "types_full"  # Too many types are refused.
    OPERATION_UNKNOWN = "operation_unknown"
    SIGNAL_DISCARDED = "signal_discarded"  # A resume has discarded the signal with this id.


class Refused(NamedTuple):
    """The reply to a refused command: an error code and a message with the details."""

    refusal: Refusal
    detail: str
    # Only for the refusals of versions 1 to 3, whose hash covers the message as it was released:
    # the name of that message in `hashing.py`, and the values in it.
    cause: tuple[Any, ...] = ()


class NotLookedUp(Exception):
    """A command needs rows of the archive, and has changed nothing: see `archive/lookups.py`.

    The handler raises this exception, which becomes the command's reply. No caller of the replica
    gets it.
    """

    def __init__(self, names: tuple[str, ...], *, needs_whole_rows: bool) -> None:
        super().__init__(names)
        self.names = names
        self.needs_whole_rows = needs_whole_rows


def too_early(version: int, what: str, since: int) -> Refused:
    """The refusal of something that the state machine *version* in use does not have."""
    detail = f"the cluster uses version {version} of its rules; {what} needs version {since}"
    return Refused(Refusal.UPGRADE_PENDING, detail)


@dataclass(frozen=True, slots=True)
class Command(Generic[R_co]):
    """A change of the state; R_co is the type of its reply."""

    op: ClassVar[str]


def innermost(command: Command[Any]) -> Command[Any]:
    """The command inside any wrapping commands, such as `Signed`."""
    while (inner := getattr(command, "command", None)) is not None:
        command = inner
    return command


class Ticked(NamedTuple):
    """How many due actions, such as timeouts and retries, were processed."""

    units: int


@dataclass(frozen=True, slots=True)
class Tick(Command[Ticked]):
    """Process the actions that are due, such as timeouts and retries.

    The leader proposes this command when the state machine's next deadline is reached.
    """

    op: ClassVar[str] = "tick"


class Noted(NamedTuple):
    """The command was applied; `is_news` is False if it changed nothing."""

    is_news: bool


@dataclass(frozen=True, slots=True)
class SetCalendar(Command[Noted]):
    """Set the offset of calendar time from wall time, as measured by a majority of the nodes."""

    op: ClassVar[str] = "set_calendar"
    offset_ms: int
    # Whether the clocks were set back, or corrected only in part, while unmeasured time passed.
    hides_outage: bool = field(default=False, metadata={"since": 4})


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
