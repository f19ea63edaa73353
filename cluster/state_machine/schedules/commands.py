"""The commands that act on schedules.

They follow the conventions in `state_machine/commands.py`, and exist since version 3 of the rules.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE, NewTask
from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.descriptions import summarized, task_fields
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.tasks.commands import SubmittedTask


class ScheduleChanged(NamedTuple):
    """The reply to a successful change of a schedule."""

    name: str
    is_new: bool = False  # Whether the command created the schedule.
    is_duplicate: bool = False  # Whether the command changed nothing.


@dataclass(frozen=True, slots=True)
class PutSchedule(Command[ScheduleChanged | Refused]):
    """Create or replace a schedule. Sending the same definition again changes nothing.

    If the timing is new, the schedule begins with the first occurrence after this command. If the
    timing stays the same, no occurrence is lost or repeated.
    """

    op: ClassVar[str] = "put_schedule"
    name: str
    definition: Definition
    namespace: str = DEFAULT_NAMESPACE
    # The modules that declare this: see `owners/records.py`.
    owners: tuple[str, ...] = field(default=(), metadata={"since": 4})
    worker_id: str | None = field(default=None, metadata={"since": 12})  # See `owners.fenced`.

    def described(self) -> dict[str, Any]:
        """The fields for `/cluster/log`."""
        definition = self.definition
        task = NewTask("", definition.payload, definition.spec, extras=definition.extras)
        return {
            "name": self.name,
            "timing": summarized(definition.timing._asdict()),
            "task": task_fields(task),
            "overlap": definition.overlap.value,
            "catch_up": definition.catch_up.value,
            "jitter_ms": definition.jitter_ms,
            "namespace": self.namespace,
            "owners": list(self.owners),
            "worker_id": self.worker_id,
        }


@dataclass(frozen=True, slots=True)
class DeleteSchedule(Command[ScheduleChanged | Refused]):
    """Delete a schedule. The tasks that it has submitted are kept."""

    op: ClassVar[str] = "delete_schedule"
    name: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class PauseSchedule(Command[ScheduleChanged | Refused]):
    """Submit no tasks until the schedule is resumed."""

    op: ClassVar[str] = "pause_schedule"
    name: str
    note: str | None = None
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ResumeSchedule(Command[ScheduleChanged | Refused]):
    """Resume a paused schedule.

    The runs that it has missed are made up only if it states a `catch_up`.
    """

    op: ClassVar[str] = "resume_schedule"
    name: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class RunSchedule(Command[SubmittedTask | Refused]):
    """Submit a task now, even if the schedule is paused or an earlier task has not ended.

    If the last run is a dead letter, this resumes that run instead, and the reply has its id.
    Repeating the command with the same task id changes nothing.
    """

    op: ClassVar[str] = "run_schedule"
    name: str
    task_id: str
    namespace: str = DEFAULT_NAMESPACE
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 11})  # As in `Retry`.


class Plan(NamedTuple):
    """The next occurrences (run times) of one schedule, as computed by the leader.

    *number* and *after_ms* are copies of the schedule's fields, taken when the leader computed the
    occurrences. If either field has changed since then, the plan is outdated and is ignored.
    """

    namespace: str
    name: str
    number: int
    after_ms: int
    # The occurrences in ascending order, including those that the schedule already has.
    occurrences: tuple[int, ...]
    is_last_known: bool  # Whether the schedule ends with the last of these occurrences.
    missed: int = 0  # How many earlier occurrences are left out, because they are too late to run.
    missed_until_ms: int = 0  # The newest occurrence that is left out.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> Plan:
        """Build a plan from unpacked *values*."""
        return cls(*values)


@dataclass(frozen=True, slots=True)
class PlanSchedules(Command[Noted]):
    """Store the next run times that the leader has computed for some schedules."""

    op: ClassVar[str] = "plan_schedules"
    plans: tuple[Plan, ...]

    def described(self) -> dict[str, Any]:
        """The fields for `/cluster/log`."""
        # The API was released with the name `moments`.
        names = ["moments" if name == "occurrences" else name for name in Plan._fields]
        return {"plans": [summarized(dict(zip(names, plan, strict=True))) for plan in self.plans]}
