"""Packs and unpacks commands, log entries and snapshots (msgpack).

An entry is `[version, cluster time, wall time, [[origin, request, [command, …]], …]]`. A command is
`[op code, field, …]`, with the fields in the order in which its class declares them. The fields
that many tasks have in common (a `Kind`: type, queue, priority and so on) are packed separately, as
bytes, so that they are decoded only once for all these tasks.

An op code is never reused. A new field is added at the end of its command, and is marked with
`since` in its metadata. Its default value must mean the same as leaving the field out. Such fields
are omitted from the end of a command if they have their default values, so that older versions of
Quorate can still read the command.

Each section of a snapshot (see `state_machine/snapshot/format.py`) is packed separately.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import fields
from functools import lru_cache
from operator import attrgetter
from sys import intern
from typing import Any, Final, NamedTuple

import msgpack
import msgspec

from quorate.cluster.errors import StorageDamaged, UnsupportedVersion, WireError
from quorate.cluster.state_machine import commands, queue_commands
from quorate.cluster.state_machine.commands import Command, SetTypeOptions, Submit, SubmitEach
from quorate.cluster.state_machine.flow_control import commands as flow_commands
from quorate.cluster.state_machine.hashing import hashed_values
from quorate.cluster.state_machine.machine import Applied, StateMachine
from quorate.cluster.state_machine.new_task import (
    Extras,
    Idempotency,
    Kind,
    NewTask,
    TypeOptions,
    values_of_extras,
    values_of_kind,
    values_of_type_options,
)
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queue_commands import ActOnTasks
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.schedules import commands as schedule_commands
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules, PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.snapshot import reader, writer

ENTRY_VERSION = 1
KINDS_REMEMBERED_MAX = 16_384  # The size of the two `Kind` caches (packing and unpacking).

# All op codes. Add new ones at the end, and never change or remove one.
OPS: tuple[tuple[int, type[Command[Any]]], ...] = (
    (1, commands.Submit),
    (2, commands.Register),
    (3, commands.Offer),
    (4, commands.Heartbeat),
    (5, commands.Leave),
    (6, commands.Complete),
    (7, commands.Fail),
    (8, commands.Release),
    (9, commands.Report),
    (10, commands.Cancel),
    (11, commands.Retry),
    (12, commands.Tick),
    (13, commands.BeginTerm),
    (14, commands.Drain),
    (15, queue_commands.PauseQueue),
    (16, queue_commands.ResumeQueue),
    (17, queue_commands.PurgeQueue),
    (18, queue_commands.RetryDead),
    (19, queue_commands.RemoveDead),
    (20, commands.Suspend),
    (21, commands.Resume),
    (22, commands.RaiseVersion),
    (23, commands.SetCalendar),
    (24, commands.SetTypeOptions),
    (25, queue_commands.ActOnTasks),
    (26, schedule_commands.PutSchedule),
    (27, schedule_commands.DeleteSchedule),
    (28, schedule_commands.PauseSchedule),
    (29, schedule_commands.ResumeSchedule),
    (30, schedule_commands.RunSchedule),
    (31, schedule_commands.PlanSchedules),
    (32, flow_commands.SetQueue),
    (33, flow_commands.SetLimit),
    (34, flow_commands.DeleteLimit),
    (35, commands.Signed),
    (36, commands.NoteChange),
    (37, commands.CompleteBatch),
    (38, commands.SubmitEach),
    (39, commands.SetKeyRetention),
)


class Group(NamedTuple):
    """Commands that one node proposed together."""

    # Identifies the proposing process: its node id and a random token. Empty for commands that the
    # leader generates itself, such as `Tick`.
    origin: str
    request: int  # The sequence number that the node gave to this group.
    commands: tuple[Command[Any], ...]


class LogEntry(NamedTuple):
    """A log entry: its commands, and the leader's timestamps for them in milliseconds."""

    version: int
    cluster_time_ms: int
    wall_time_ms: int
    groups: tuple[Group, ...]


def pack_command(command: Command[Any]) -> bytes:
    """Pack one command, to propose it here or to forward it to the leader.

    Raises:
        OverflowError: an integer does not fit into 64 bits.
    """
    code, values = _PACKERS[type(command)]
    return _pack((code, *values(command)))


def unpack_commands(packed: Iterable[object]) -> tuple[Command[Any], ...]:
    """Unpack commands that `pack_command` packed.

    Raises:
        UnsupportedVersion: this program does not know an op code.
        WireError: the bytes are not a command.
    """
    return tuple([_command(_unpack(raw)) for raw in packed])


def pack_entry(
    cluster_time_ms: int,
    wall_time_ms: int,
    groups: Sequence[tuple[str, int, Sequence[bytes]]],
) -> bytes:
    """Pack an entry. The commands in its groups are packed already."""
    parts: list[bytes] = [
        _array_header(4),
        _pack(ENTRY_VERSION),
        _pack(cluster_time_ms),
        _pack(wall_time_ms),
        _array_header(len(groups)),
    ]
    for origin, request, packed in groups:
        parts += (_array_header(3), _pack(origin), _pack(request), _array_header(len(packed)))
        parts += packed
    return b"".join(parts)


def unpack_entry(raw: bytes) -> LogEntry:
    """Unpack an entry that `pack_entry` packed.

    Raises:
        UnsupportedVersion: this program does not know the entry's version or one of its op codes.
        WireError: the bytes are not an entry.
    """
    content = _unpack(raw)
    version = content[0] if isinstance(content, tuple) and content else None
    if type(version) is not int:
        raise WireError(f"invalid log entry ({len(raw)} bytes): no version")
    if version != ENTRY_VERSION:
        raise UnsupportedVersion(
            f"log entry has version {version}; this program supports version {ENTRY_VERSION}"
        )
    try:
        _, cluster_time_ms, wall_time_ms, groups = content
        unpacked = [
            _new(Group, (intern(origin), request, tuple([_command(each) for each in packed])))
            for origin, request, packed in groups
        ]
        return _new(LogEntry, (version, cluster_time_ms, wall_time_ms, tuple(unpacked)))
    except (TypeError, ValueError) as error:
        raise WireError(f"invalid log entry ({len(raw)} bytes): {error}") from error


def pack_outcome(machine: StateMachine, applied: Applied) -> bytes:
    """Pack the outcome of the entry that *machine* has just applied, for `StateMachine.seal`."""
    return _pack(hashed_values(machine.version, applied.replies, applied.events))


def dump_state_machine(machine: StateMachine) -> Iterator[bytes]:
    """Pack the current state, in sections of about 256 KiB at most.

    The state must not change meanwhile, so this runs in a forked child process.
    """
    for section in writer.dump(machine):
        yield _pack(section)


class StateMachineLoader:
    """Builds a state machine from packed sections. A section loads in a few milliseconds."""

    def __init__(self) -> None:
        self._loader = reader.Loader()

    def feed(self, raw: bytes) -> None:
        """Load the next section.

        Raises:
            UnsupportedVersion: a newer program wrote the snapshot.
            StorageDamaged: the section is damaged, or it is not the one that must come next.
        """
        try:
            self._loader.feed(_unpack(raw))
        except reader.UnknownVersion as error:
            raise UnsupportedVersion(str(error)) from error
        except (ValueError, WireError) as error:
            raise StorageDamaged(f"cannot read the snapshot: {error}") from error

    def finish(self) -> StateMachine:
        """Return the state machine.

        Raises:
            StorageDamaged: the snapshot is incomplete.
        """
        try:
            return self._loader.finish()
        except ValueError as error:
            raise StorageDamaged(f"cannot read the snapshot: {error}") from error


def _unpack(raw: Any) -> Any:
    if not isinstance(raw, bytes):
        raise WireError(f"a command must be bytes, not {type(raw).__name__}")
    try:
        return msgpack.unpackb(raw, use_list=False, raw=False)
    except (ValueError, msgpack.UnpackException) as error:
        raise WireError(f"invalid msgpack ({len(raw)} bytes): {error}") from error


def _command(content: Any) -> Command[Any]:
    if not isinstance(content, tuple) or not content or type(content[0]) is not int:
        raise WireError("invalid command: it must be a list that begins with an op code")
    build = _BUILDERS.get(content[0])
    if build is None:
        raise UnsupportedVersion(
            f"command has op code {content[0]}; this program supports 1 to {OPS[-1][0]}"
        )
    try:
        return build(*content[1:])
    except (TypeError, ValueError) as error:
        raise WireError(f"invalid command with op code {content[0]}: {error}") from error


def _submit(tasks: tuple[Any, ...], visible: tuple[str, ...] | None = None) -> Submit:
    return Submit(tuple([_new_task(task) for task in tasks]), visible)


def _submit_each(tasks: tuple[Any, ...], visible: tuple[str, ...] | None = None) -> SubmitEach:
    return SubmitEach(tuple([_new_task(task) for task in tasks]), visible)


def _set_type_options(
    types: tuple[str, ...], rows: tuple[Any, ...], namespace: str
) -> SetTypeOptions:
    options = tuple([TypeOptions.of_plain(row) for row in rows])
    return SetTypeOptions(types, options, namespace)


def _set_type_options_values(command: SetTypeOptions) -> tuple[Any, ...]:
    rows = [values_of_type_options(options) for options in command.options]
    return command.types, rows, command.namespace


def _act_on_tasks(
    operation_id: str, action: str, wanted: tuple[Any, ...], *rest: str
) -> ActOnTasks:
    return ActOnTasks(operation_id, OperationKind(action), TaskFilter.of_plain(wanted), *rest)


def _act_on_tasks_values(command: ActOnTasks) -> tuple[Any, ...]:
    """The fields of *command* to pack.

    Filter fields that older versions of Quorate do not know are omitted from the end if unset.
    """
    wanted = _shortened(command.filter, _FILTER_FIELDS, ANY_TASK[_FILTER_FIELDS:])
    return command.operation_id, command.action, wanted, command.namespace


def _put_schedule(name: str, definition: tuple[Any, ...], namespace: str) -> PutSchedule:
    return PutSchedule(name, Definition.of_plain(definition), namespace)


def _put_schedule_values(command: PutSchedule) -> tuple[Any, ...]:
    return command.name, command.definition.plain, command.namespace


def _plan_schedules(plans: tuple[tuple[Any, ...], ...]) -> PlanSchedules:
    return PlanSchedules(tuple([Plan(*each) for each in plans]))


def _set_queue(queue: str, settings: tuple[Any, ...], namespace: str) -> flow_commands.SetQueue:
    return flow_commands.SetQueue(queue, QueueSettings.of_plain(settings), namespace)


def _set_limit(name: str, settings: tuple[Any, ...], namespace: str) -> flow_commands.SetLimit:
    return flow_commands.SetLimit(name, LimitSettings.of_plain(settings), namespace)


def _signed(packed: tuple[Any, ...], by: str) -> commands.Signed[Any]:
    return commands.Signed(_command(packed), by)


def _signed_values(command: commands.Signed[Any]) -> tuple[Any, ...]:
    code, values = _PACKERS[type(command.command)]
    return (code, *values(command.command)), command.by


def _new_task(values: tuple[Any, ...]) -> NewTask:
    if len(values) < _TASK_FIELDS:
        values = NewTask(*values)  # Fills in defaults for the missing fields.
    id_, payload, kind, delay_ms, run_at_ms, extras, key = values
    extras = None if extras is None else Extras.of_plain(extras)
    key = None if key is None else Idempotency(*key)
    return _new(NewTask, (id_, payload, _kind(kind), delay_ms, run_at_ms, extras, key))


@lru_cache(maxsize=KINDS_REMEMBERED_MAX)
def _kind(packed: bytes) -> Kind:
    """Unpack the result of `_packed_kind`. Tasks with equal settings share one `Kind` object."""
    return Kind.of_plain(_unpack(packed))


@lru_cache(maxsize=KINDS_REMEMBERED_MAX)
def _packed_kind(kind: Kind) -> bytes:
    return _pack(values_of_kind(kind))


def _submit_values(command: Submit | SubmitEach) -> tuple[Any, ...]:
    """The fields of a submission. Each task's `Kind` is packed separately."""
    tasks: list[tuple[Any, ...]] = []
    packed_kind, last_kind = b"", None
    for id_, payload, kind, delay_ms, run_at_ms, extras, key in command.tasks:
        # Skip the cache for a repeated `Kind`, because a lookup hashes all of its fields.
        if kind is not last_kind:
            packed_kind, last_kind = _packed_kind(kind), kind
        extra_values = None if extras is None else values_of_extras(extras)
        tasks.append((id_, payload, packed_kind, delay_ms, run_at_ms, extra_values, key))
    return (tasks,) if command.visible is None else (tasks, command.visible)


def _array_header(length: int) -> bytes:
    """The msgpack header of an array of this length."""
    if length < 16:
        return bytes((0x90 | length,))
    if length < 65_536:
        return struct.pack(">BH", 0xDC, length)
    return struct.pack(">BI", 0xDD, length)


def _values(command_type: type[Command[Any]]) -> Callable[[Any], Iterable[Any]]:
    """Make the function that returns a command's fields in order."""
    names = [field.name for field in fields(command_type)]
    if not names:
        return lambda _command: ()
    # Given a single name, `attrgetter` returns the bare value instead of a tuple.
    values: Callable[[Any], Any] = attrgetter(*names)
    later = tuple(field.default for field in fields(command_type) if "since" in field.metadata)
    if later:
        first = len(names) - len(later)
        return lambda command: _shortened(values(command), first, later)
    return values if len(names) > 1 else lambda command: (values(command),)


def _shortened(values: tuple[Any, ...], first: int, later: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return *values* without the trailing values that equal their defaults.

    Values before the index *first* are always kept. *later* contains the defaults of the values
    from that index on.
    """
    count = len(values)
    while count > first and values[count - 1] == later[count - 1 - first]:
        count -= 1
    return values[:count]


# This gives the same bytes as `msgpack`, and is three times as fast.
_pack: Final = msgspec.msgpack.encode
_new: Final = tuple.__new__  # Creates a NamedTuple in a third of the usual time.
_TASK_FIELDS: Final = len(NewTask._fields)
# The number of `TaskFilter` fields that every version of Quorate supports.
_FILTER_FIELDS = TaskFilter._fields.index("error")
_PACKERS = {command_type: (code, _values(command_type)) for code, command_type in OPS}
_PACKERS[Submit] = (1, _submit_values)
_PACKERS[SubmitEach] = (38, _submit_values)
_PACKERS[SetTypeOptions] = (24, _set_type_options_values)
_PACKERS[ActOnTasks] = (25, _act_on_tasks_values)
_PACKERS[commands.Signed] = (35, _signed_values)
_PACKERS[PutSchedule] = (26, _put_schedule_values)
_BUILDERS: dict[int, Callable[..., Command[Any]]] = dict(OPS) | {
    1: _submit,
    24: _set_type_options,
    25: _act_on_tasks,
    26: _put_schedule,
    31: _plan_schedules,
    32: _set_queue,
    33: _set_limit,
    35: _signed,
    38: _submit_each,
}
