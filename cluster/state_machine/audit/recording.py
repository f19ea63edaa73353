"""The commands that write to the audit trail.

The gateway decides what a record says. An action and its record are one command, so no crash can
separate them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

from quorate.base.values.rule_versions import AUDIT_FROM, MESSAGE_TARGETS_FROM
from quorate.cluster.state_machine.audit.trail import Record, Trail
from quorate.cluster.state_machine.commands import Command, Noted, R_co, Refused, innermost
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.messages.sending import Sent
from quorate.cluster.state_machine.registry import REGISTRY, SUBMISSION, UPKEEP, handles
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType

Subject = tuple[str | None, str]  # The target and the details of one record.


@dataclass(frozen=True, slots=True)
class Audited(Command[R_co]):
    """Apply another command. Unless it is refused or a repetition, record each of its subjects."""

    op: ClassVar[str] = "audited"
    command: Command[R_co]
    action: str
    by: str | None
    subjects: tuple[Subject, ...]


@dataclass(frozen=True, slots=True)
class AuditedSubmission(Audited[R_co]):
    """The same for a command that adds work, which an overloaded node must still refuse first."""

    op: ClassVar[str] = "audited_submission"


@dataclass(frozen=True, slots=True)
class Announce(Command[Noted]):
    """In `Audited`, stands for an action that is about to happen outside the state machine."""

    op: ClassVar[str] = "announce"


@dataclass(frozen=True, slots=True)
class SetAuditRetention(Command[Noted]):
    """Set how long records are kept, also those that exist."""

    op: ClassVar[str] = "set_audit_retention"
    retention_ms: int


def _describe(outer: Audited[Any]) -> dict[str, Any]:
    command = outer.command
    fields = REGISTRY.commands[type(command)].describe(command)
    action = {"action": outer.action} if isinstance(command, Announce) else {}
    by = {} if outer.by is None else {"by": outer.by}
    return {"op": command.op, **fields, **action, **by}


@handles(
    AuditedSubmission,
    code=72,
    since=AUDIT_FROM,
    traffic=SUBMISSION,
    scope=all_queues,
    describe=_describe,
)
@handles(Audited, code=71, since=AUDIT_FROM, traffic=UPKEEP, scope=all_queues, describe=_describe)
def apply_audited(state: State, outer: Audited[Any]) -> Any:
    """Apply the inner command, and record it."""
    subjects = changing_subjects(state, outer)  # This needs the state before the command.
    events_before = len(state.events)
    reply = REGISTRY.commands[type(outer.command)].handler(state, outer.command)
    if has_changed(reply, has_events=len(state.events) > events_before):
        is_done = not isinstance(outer.command, Announce)
        for subject in with_recipient(state, subjects, reply):
            _record(state, state.now.wall_ms, outer.action, outer.by, subject, is_done=is_done)
    return reply


def changing_subjects(state: State, outer: Audited[Any]) -> tuple[Subject, ...]:
    """The subjects, without the task types that have the command's options already."""
    command = innermost(outer)
    if not isinstance(command, SetTypeOptions):
        return outer.subjects
    new_options = {options.type: options for options in command.options}
    return tuple(
        (type_, details)
        for type_, details in outer.subjects
        if type_ and state.of(OptionsByType).get(type_) != new_options.get(type_)
    )


def with_recipient(
    state: State, subjects: tuple[Subject, ...], reply: object
) -> tuple[Subject, ...]:
    """Make the task that got a message the target, which the gateway cannot know in advance."""
    if isinstance(reply, Sent) and state.machine_version >= MESSAGE_TARGETS_FROM:
        return tuple((reply.task_id, details) for _, details in subjects)
    return subjects


def has_changed(reply: object, *, has_events: bool) -> bool:
    """False if a command is known to have changed nothing.

    Settings count as a duplicate even if their owners change, but then there is an event.
    """
    is_repeated = getattr(reply, "is_duplicate", False) or not getattr(reply, "is_news", True)
    return not isinstance(reply, Refused) and (has_events or not is_repeated)


@handles(Announce, code=73, since=AUDIT_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def announce(_state: State, _command: Announce) -> Noted:
    """Change nothing: the `Audited` command around it writes the record."""
    return Noted(is_news=True)


@handles(
    SetAuditRetention,
    code=74,
    since=AUDIT_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def set_retention(state: State, command: SetAuditRetention) -> Noted:
    """Set the retention. The timer removes what is older."""
    trail = state.of(Trail)
    before, trail.retention_ms = trail.retention_ms, command.retention_ms
    return Noted(is_news=before != command.retention_ms)


def record_restore(state: State, *, date_ms: int) -> None:
    """Record that this state was restored, which explains the gap in the trail since the backup."""
    if state.machine_version >= AUDIT_FROM:
        wall_ms = max(state.now.wall_ms, date_ms - state.calendar_offset_ms)
        _record(state, wall_ms, action="restore", by=None, subject=(None, "{}"), is_done=True)


def _record(
    state: State, wall_ms: int, action: str, by: str | None, subject: Subject, *, is_done: bool
) -> None:
    trail, date_ms = state.of(Trail), wall_ms + state.calendar_offset_ms
    trail.newest_number += 1
    trail.append(Record(trail.newest_number, wall_ms, date_ms, action, by, *subject, is_done))
