"""The commands that add steps, suspend and restart runs, and send signals. All can be repeated."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE, UNKNOWN_CONTENT_TYPE, NewTask
from quorate.cluster.state_machine.tasks.commands import Accepted


class NewStep(NamedTuple):
    """A step from a worker. Besides the name, it has one of the six fields that follow it."""

    name: str
    result: bytes | None = None
    error: str | None = None
    sleep_ms: int | None = None
    until_ms: int | None = None  # Calendar time.
    task: int | None = None  # The child's index in `AddSteps.tasks`.
    cancel: bool = False
    exception: bytes | None = None  # With `error`, as in `Fail`.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> NewStep:
        """Build the step from unpacked *values*."""
        # `tuple.__new__` is three times as fast, but does not check the number of values.
        return tuple.__new__(cls, values) if len(values) == len(cls._fields) else cls(*values)


@dataclass(frozen=True, slots=True)
class AddSteps(Command[Accepted | Refused]):
    """Add all the steps, or none. A name that exists is left alone, unless it is cancelled.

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
