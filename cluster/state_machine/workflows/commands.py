"""The commands that add steps, suspend and restart runs, and send signals. All can be repeated."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from quorate.base.values.new_task import (
    DEFAULT_NAMESPACE,
    UNKNOWN_CONTENT_TYPE,
    Backoff,
    NewTask,
    without_defaults,
)
from quorate.base.values.step_values import FIRST_REPLAY
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.tasks.commands import Accepted


class NewAttempt(NamedTuple):
    """An attempt of a function whose step stays open. It begins now, or has failed."""

    number: int = 1
    max_attempts: int = 0  # 0 means the task's `max_attempts`.
    backoff: Backoff | None = None  # None means the task's backoff.
    retry_after_ms: int | None = None  # As in `Fail`.
    counts: bool = True  # As in `Fail`.
    limits: tuple[tuple[str, int], ...] = ()  # Since version 6.


class NewStep(NamedTuple):
    """A step from a worker. It has one of the six fields after the name, or else `attempt`."""

    name: str
    result: bytes | None = None
    error: str | None = None
    sleep_ms: int | None = None
    until_ms: int | None = None  # Calendar time.
    task: int | None = None  # The child's index in `AddSteps.tasks`.
    cancel: bool = False
    exception: bytes | None = None  # With `error`, as in `Fail`.
    # The fields of state machine version 5. See `Step`.
    inputs: str | None = None
    compensates: str | None = None
    attempt: NewAttempt | None = None  # The attempt begins, or has failed if `error` is set.
    is_uncertain: bool = False  # With `error`, since version 6.
    uploaded_by: str | None = None  # Since version 6. As in `Complete`, `result` is then a ticket.
    may_pause: bool = True  # Since version 13. If false, it fails after its task's attempts.
    is_mistake: bool = False  # Since version 13. As in `Fail`, for a failed `attempt`.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> NewStep:
        """Build the step from unpacked *values*."""
        if len(values) <= _ATTEMPT or values[_ATTEMPT] is None:
            # `tuple.__new__` is three times as fast as `cls`.
            return tuple.__new__(cls, values + _BLANK[len(values) :])
        attempt = NewAttempt(*values[_ATTEMPT])
        if attempt.backoff is not None:
            attempt = attempt._replace(backoff=Backoff(*attempt.backoff))
        return cls(*values)._replace(attempt=attempt)

    @property
    def plain(self) -> tuple[Any, ...]:
        """The values to serialize. Newer fields are left out if they are not set."""
        values = without_defaults(self, _BLANK, keep=NEW_STEP_FIELDS_V4)
        if self.attempt is None or self.attempt.limits:
            return values
        without_limits = self.attempt[:-1]
        return (*values[:_ATTEMPT], without_limits, *values[_ATTEMPT + 1 :])


NEW_STEP_FIELDS_V4 = NewStep._fields.index("inputs")
_ATTEMPT = NewStep._fields.index("attempt")
_BLANK = NewStep("")


@dataclass(frozen=True, slots=True)
class AddSteps(Command[Accepted | Refused]):
    """Add all the steps, or none. A step that exists changes only if it is open.

    If the task would exceed a limit of its steps, it fails, and the reply has that status.
    """

    op: ClassVar[str] = "add_steps"
    task_id: str
    lease_token: int
    steps: tuple[NewStep, ...]
    tasks: tuple[NewTask, ...] = ()  # The children, with new ids.
    content_type: str = UNKNOWN_CONTENT_TYPE  # Of the results.
    # The `StepCursor` up to which the handler knew the steps when it decided on these.
    cursor: tuple[int, int] | None = None
    # Whether the handler decided on these together with earlier steps. They are then no reaction
    # to a step that has failed since, so a retry may discard that one.
    continues: bool = False
    visible: tuple[str, ...] | None = None  # As in `Submit`.
    namespace: str = DEFAULT_NAMESPACE
    # The worker's version of the replay rules. The task keeps that of its first step or suspension.
    replay: int = field(default=FIRST_REPLAY, metadata={"since": 5})
    warnings: tuple[str, ...] = field(default=(), metadata={"since": 5})
    # The task's timeout is suspended for this long, because a function has a timeout of its own.
    untimed_ms: int = field(default=0, metadata={"since": 5})
    # Whether further children follow. Those that would stop a retry are then left out, and the
    # worker sends them again at the end.
    has_more: bool = field(default=False, metadata={"since": 7})
    # For each of `tasks`, the id that it gets unless that is taken. An empty text proposes none.
    proposed_ids: tuple[str, ...] = field(default=(), metadata={"since": 10})
    # The names and new digests of the steps whose changed inputs a person has accepted.
    accepted: tuple[tuple[str, str], ...] = field(default=(), metadata={"since": 12})


@dataclass(frozen=True, slots=True)
class Suspend(Command[Accepted | Refused]):
    """End the run. The task is blocked until all steps of one list in *until* have ended."""

    op: ClassVar[str] = "suspend"
    task_id: str
    lease_token: int
    until: tuple[tuple[str, ...], ...]
    # The `StepCursor` up to which the worker keeps the steps. Its next leases leave these out.
    cursor: tuple[int, int] | None = None
    namespace: str = DEFAULT_NAMESPACE
    replay: int = field(default=FIRST_REPLAY, metadata={"since": 5})  # As in `AddSteps`.
    seen: int | None = field(default=None, metadata={"since": 5})  # See `StepPage`.
    read: tuple[tuple[str, int], ...] = field(default=(), metadata={"since": 11})  # See `Restart`.


@dataclass(frozen=True, slots=True)
class Restart(Command[Accepted | Refused]):
    """End the run, and start the task again with only its dependencies and unread signals."""

    op: ClassVar[str] = "restart"
    task_id: str
    lease_token: int
    checkpoint: bytes | None = None  # Replaces the task's progress.
    content_type: str = UNKNOWN_CONTENT_TYPE
    read: tuple[tuple[str, int], ...] = ()  # How many signals of each name the handler has read.
    namespace: str = DEFAULT_NAMESPACE


class Signalled(NamedTuple):
    """The signal is stored as this step, now or by an earlier command with the same id."""

    step: str
    is_duplicate: bool


@dataclass(frozen=True, slots=True)
class Signal(Command[Signalled | Refused]):
    """Store a signal as a completed step, whatever the task is doing."""

    op: ClassVar[str] = "signal"
    task_id: str
    name: str
    payload: bytes
    content_type: str = UNKNOWN_CONTENT_TYPE
    signal_id: str | None = None
    namespace: str = DEFAULT_NAMESPACE
    # Whether it is stored in maintenance mode too. No timer runs then, so it beats any timeout.
    in_maintenance: bool = field(default=False, metadata={"since": 9})
