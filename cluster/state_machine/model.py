"""The values that all layers use: statuses, limits, sort keys, and the lease that a worker gets.

Times are integer milliseconds. *Cluster time* advances only while there is a leader. *Wall time*
always advances and never goes backward. Each log entry carries both times (see `machine.py`). Wall
time plus `State.calendar_offset_ms` is calendar time.
"""

from __future__ import annotations

from enum import StrEnum
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.base.values.payloads import Body
from quorate.base.values.step_values import FIRST_REPLAY, StepPage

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
BLOCKED: Final = TaskStatus.BLOCKED
COMPLETED: Final = TaskStatus.COMPLETED
FAILED: Final = TaskStatus.FAILED
FINAL: Final = frozenset({COMPLETED, FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED})
WAITING: Final = (SCHEDULED, BLOCKED, PENDING, RETRYING)  # Neither running nor ended.

# How many bits of a `due_key` hold the task number. This is enough for 10^12 tasks.
_NUMBER_BITS: Final = 40


class WorkerStatus(StrEnum):
    """The status of a worker. A `lost` worker stays listed for a while and must register again."""

    ACTIVE = "active"
    DRAINING = "draining"
    LOST = "lost"


LOST: Final = WorkerStatus.LOST


# The number of the failed attempt, its lease token, the description of the exception, and the
# version of the code that raised it.
RaisedException = tuple[int, int, bytes, str | None]
KeptException = tuple[int, int, Body, str | None]  # The same, as stored in the state.


# The order of waiting tasks. Tasks with a higher priority go first, and tasks with the same
# priority go in order of arrival. A task that has waited long enough goes before newer tasks of
# higher priority, so no task starves.

# For each `AGEING_MS` of cluster time that a task waits, it effectively gains one priority level.
AGEING_MS: Final = 300_000
# An *arrival number* is a unique, increasing sequence number derived from cluster time. A task gets
# one when it becomes pending, to record the order of arrival. It gets another when it ends, to
# record the order in which tasks ended.
ARRIVALS_PER_MS: Final = 1 << 20
# The minimum gap between two arrival numbers. It is larger than the number of priorities.
ARRIVAL_STEP: Final = 1 << 4
_KEYS_PER_LEVEL: Final = AGEING_MS * ARRIVALS_PER_MS + 1

by_sort_key: Final = attrgetter("sort_key")


def sort_key_of(arrival: int, priority: int) -> int:
    """The sort key of a waiting task, computed from its arrival number and priority.

    One priority level counts as much as arriving `AGEING_MS` earlier.

    No two tasks get the same key. Arrival numbers are multiples of `ARRIVAL_STEP`, and the `+ 1` in
    `_KEYS_PER_LEVEL` gives each priority a different remainder modulo `ARRIVAL_STEP`.
    """
    return arrival - priority * _KEYS_PER_LEVEL


def arrival_of(sort_key: int, priority: int) -> int:
    """The inverse of `sort_key_of`: recover a task's arrival number from its sort key."""
    return sort_key + priority * _KEYS_PER_LEVEL


def due_key(ms: int, number: int) -> int:
    """Pack a time and a task number into one integer that sorts by time, then by number."""
    return ms << _NUMBER_BITS | number


def due_ms(key: int) -> int:
    """The time in a `due_key`."""
    return key >> _NUMBER_BITS


class Correction(NamedTuple):
    """A jump forward over dates that the calendar had passed before the clocks were set back."""

    since_ms: int  # The moment of the jump back, as a date of the uncorrected calendar.
    reached_ms: int  # The last of these dates.
    size_ms: int  # How much of the jump back is undone.


class HeldLease(NamedTuple):
    """A lease without its task's bodies."""

    task_id: str
    token: int
    cancel_requested: bool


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
    deliveries: int = 1  # How often the task was leased, including this lease.
    max_attempts: int = 1
    tenant: str | None = None
    key: str | None = None
    steps: StepPage | None = None
    depends_on: tuple[str, ...] = ()
    parent: str | None = None
    payload_bytes: int | None = None  # The size of a large payload, which is left out.
    replay: int = FIRST_REPLAY  # The newest version by which the worker may replay.
    # The first token of its batch, and whether the worker has a later lease of that batch.
    batch: tuple[int, bool] | None = None
    other_code_was_cut_off: bool = False  # See `TaskRun`.
    origin_tenant: str | None = None  # The task's tenant, or the one from which it is derived.
    holds_units: bool = False  # Whether the run counts against a named limit or a queue's limit.
    # Unless an earlier run has left a trace: the worker, and the times created, due and started.
    first_attempt: tuple[str, int, int | None, int] | None = None
    created_at_ms: int | None = None  # Set if the id is no UUIDv7, which would have that time.
    lacks_space: bool = False  # Whether the cluster is full, so that the run may begin no step.
    is_at_most_once: bool = False
    pauses: bool = False  # Whether it is a child that pauses after its last attempt.
    states_attempts: bool = False  # Whether its steps fail after their last, from `SIXTH_REPLAY`.
