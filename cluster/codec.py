"""Packs and unpacks commands, log entries and snapshots (msgpack).

An entry is `[version, cluster time, wall time, [[origin, request, [command, …]], …]]`. A command is
`[op code, field, …]`, with the fields in the order in which its class declares them. The fields
that many tasks have in common (a `TaskSpec`: type, queue, priority and so on) are packed
separately, as bytes, so that they are decoded only once for all these tasks.

Each command declares its op code (`state_machine/registry.py`), and the annotations of its fields
say how they are converted (`field_conversions.py`).

A new field is added at the end of its command, and is marked with `since` in its metadata. Its
default value must mean the same as leaving the field out. Such fields are omitted from the end of a
command if they have their default values, so that the last release can still read it.

Each section of a snapshot (see `state_machine/snapshot/format.py`) is packed separately. References
to bodies are extension types, so this module finds all of them, wherever the state keeps them. It
lists them after the last section (`body_frames.py`).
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

from quorate.base.backups import body_frames
from quorate.base.errors import StorageDamaged, UnsupportedVersion, WireError
from quorate.base.values.new_task import (
    Extras,
    Idempotency,
    NewTask,
    TaskSpec,
    values_of_extras,
    values_of_spec,
    without_defaults,
)
from quorate.base.values.payloads import Stored
from quorate.cluster.bodies.manifests import ManifestIndex, pack_manifests
from quorate.cluster.field_conversions import (
    NEW_TASKS,
    Conversions,
    Convert,
    for_packing,
    for_unpacking,
)
from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.hashing import hashed_values
from quorate.cluster.state_machine.machine import Applied, StateMachine
from quorate.cluster.state_machine.packing import RANGE_BITS, Manifest
from quorate.cluster.state_machine.snapshot import reader, writer

ENTRY_VERSION = 1
SPECS_REMEMBERED_MAX = 16_384  # The size of the two `TaskSpec` caches (packing and unpacking).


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
    return _pack(_PACKERS[type(command)](command))


def unpack_commands(packed: Iterable[object]) -> tuple[Command[Any], ...]:
    """Unpack commands that `pack_command` packed.

    Raises:
        UnsupportedVersion: this program does not know an op code.
        WireError: the bytes are not a command.
    """
    return tuple([_command(_unpack(raw)) for raw in packed])


def pack_entry(
    cluster_time_ms: int, wall_time_ms: int, groups: Sequence[tuple[str, int, Sequence[bytes]]]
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
            _new(Group, (intern(origin), request, tuple([_command(item) for item in packed])))
            for origin, request, packed in groups
        ]
        return _new(LogEntry, (version, cluster_time_ms, wall_time_ms, tuple(unpacked)))
    except (TypeError, ValueError) as error:
        raise WireError(f"invalid log entry ({len(raw)} bytes): {error}") from error


def pack_outcome(machine: StateMachine, applied: Applied) -> bytes:
    """Pack the outcome of the entry that *machine* has just applied, for `StateMachine.seal`."""
    return _pack(hashed_values(machine.version, applied.replies, applied.events))


def dump_state_machine(machine: StateMachine) -> Iterator[bytes]:
    """Pack the current state, in frames of about 256 KiB at most.

    The state's sections come first, then the live list, then the live bodies that are in no file.
    The state must not change meanwhile, so this runs in a forked child process.
    """
    packer, bodies = packing.Packer(), machine.state.bodies
    for section in writer.dump(machine):
        yield packer.pack(section)
    if not bodies.is_offline:
        packer.seen += _unwritten_of_archive(bodies, packer.manifests)
    live = packer.references()
    yield from body_frames.pack_live_list(live)
    yield from pack_manifests(packer.manifests)
    yield from body_frames.pack_bodies(_unwritten(bodies, live))
    if bodies.is_offline:
        yield from _all_of_archive(bodies, packer.manifests)


class StateMachineLoader:
    """Builds a state machine from packed sections. A section loads in a few milliseconds."""

    def __init__(self, bodies: Bodies | None = None) -> None:
        """The machine will use *bodies*, which receives the bodies that the snapshot carries."""
        self._loader = reader.Loader(bodies)

    def feed(self, raw: bytes) -> None:
        """Load the next frame.

        Raises:
            UnsupportedVersion: a newer program wrote the snapshot.
            StorageDamaged: the section is damaged, or it is not the one that must come next.
        """
        try:
            if body_frames.is_bodies(raw):
                bodies = self._loader.finish().state.bodies
                for stored, content in body_frames.unpack_bodies(raw):
                    bodies.add(stored, content)
            elif body_frames.is_section(raw):
                self._loader.feed(packing.unpack(raw))
        except reader.UnknownVersion as error:
            raise UnsupportedVersion(str(error)) from error
        except ValueError as error:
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


def _unwritten(bodies: Bodies, live: list[Stored]) -> Iterator[tuple[Stored, bytes]]:
    for stored in live:
        content = bodies.unwritten(stored)
        if content is not None:
            yield stored, content


def _unwritten_of_archive(bodies: Bodies, manifests: list[Manifest]) -> list[Stored]:
    """The unwritten bodies that manifests list, or may list if they are not in memory."""
    if not manifests:
        return []
    by_range: dict[int, list[Stored]] = {}
    for stored in bodies.all_unwritten():
        by_range.setdefault(stored.number >> RANGE_BITS, []).append(stored)
    unwritten: list[Stored] = []
    for manifest in manifests:
        near = [by_range[number] for number in manifest.ranges if number in by_range]
        content = bodies.get(manifest.body) if near else None
        if content is None:
            manifest_number = manifest.body.number
            unwritten += [body for part in near for body in part if body.number < manifest_number]
        else:
            unwritten += [body for body in packing.references_in(content) if bodies.unwritten(body)]
    return unwritten


def _all_of_archive(bodies: Bodies, manifests: list[Manifest]) -> Iterator[bytes]:
    index = ManifestIndex(manifests)
    for number in index.ranges:
        in_range = index.in_range(number, bodies.unwritten)[0]
        yield body_frames.pack_owed(len(in_range))
        yield from body_frames.pack_bodies(_unwritten(bodies, in_range))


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
            f"command has op code {content[0]}; this program supports 1 to {max(_BUILDERS)}"
        )
    try:
        return build(*content[1:])
    except (TypeError, ValueError) as error:
        raise WireError(f"invalid command with op code {content[0]}: {error}") from error


def _plain_command(command: Command[Any]) -> tuple[Any, ...]:
    return _PACKERS[type(command)](command)


def _converted(values: Iterable[Any], conversions: Conversions) -> list[Any]:
    converted = list(values)
    for position, convert in conversions:
        if position < len(converted):
            converted[position] = convert(converted[position])
    return converted


def _new_tasks(tasks: tuple[Any, ...]) -> tuple[NewTask, ...]:
    return tuple([_new_task(task) for task in tasks])


def _new_task(values: tuple[Any, ...]) -> NewTask:
    if len(values) < _TASK_FIELDS:
        values = NewTask(*values)  # Fills in defaults for the missing fields.
    id_, payload, spec, delay_ms, run_at_ms, extras, key = values
    extras = None if extras is None else Extras.of_plain(extras)
    key = None if key is None else Idempotency(*key)
    return _new(NewTask, (id_, payload, _spec(spec), delay_ms, run_at_ms, extras, key))


@lru_cache(maxsize=SPECS_REMEMBERED_MAX)
def _spec(packed: bytes) -> TaskSpec:
    """Unpack the result of `_packed_spec`. Tasks with equal settings share one spec."""
    return TaskSpec.of_plain(_unpack(packed))


@lru_cache(maxsize=SPECS_REMEMBERED_MAX)
def _packed_spec(spec: TaskSpec) -> bytes:
    return _pack(values_of_spec(spec))


def _plain_tasks(new_tasks: tuple[NewTask, ...]) -> list[tuple[Any, ...]]:
    """The values of new tasks. Each task's `TaskSpec` is packed separately."""
    tasks: list[tuple[Any, ...]] = []
    packed_spec, last_spec = b"", None
    for id_, payload, spec, delay_ms, run_at_ms, extras, key in new_tasks:
        # Skip the cache for a repeated `TaskSpec`, because a lookup hashes all of its fields.
        if spec is not last_spec:
            packed_spec, last_spec = _packed_spec(spec), spec
        extra_values = None if extras is None else values_of_extras(extras)
        tasks.append((id_, payload, packed_spec, delay_ms, run_at_ms, extra_values, key))
    return tasks


def _array_header(length: int) -> bytes:
    """The msgpack header of an array of this length."""
    if length < 16:
        return bytes((0x90 | length,))
    if length < 65_536:
        return struct.pack(">BH", 0xDC, length)
    return struct.pack(">BI", 0xDD, length)


def _packer(command_type: type[Command[Any]], code: int) -> Callable[[Any], tuple[Any, ...]]:
    """Make the function that returns a command's op code and its fields as plain values."""
    values, conversions = _values(command_type), for_packing(command_type, _TO_PLAIN)
    if not conversions:
        return lambda command: (code, *values(command))
    return lambda command: (code, *_converted(values(command), conversions))


def _builder(command_type: Any) -> Callable[..., Command[Any]]:
    """Make the function that builds a command from the plain values of its fields."""
    build: Callable[..., Command[Any]] = command_type
    conversions = for_unpacking(command_type, _FROM_PLAIN)
    if not conversions:
        return build
    if [position for position, _ in conversions] == [0]:  # A fast path for submissions.
        convert = conversions[0][1]
        return lambda first, *others: build(convert(first), *others)
    return lambda *values: build(*_converted(values, conversions))


def _values(command_type: type[Command[Any]]) -> Callable[[Any], Iterable[Any]]:
    """Make the function that returns a command's fields in order."""
    names = [field.name for field in fields(command_type)]
    if not names:
        return lambda _command: ()
    # Given a single name, `attrgetter` returns the bare value instead of a tuple.
    values: Callable[[Any], Any] = attrgetter(*names)
    required = sum(["since" not in field.metadata for field in fields(command_type)])
    if required < len(names):
        defaults = tuple([field.default for field in fields(command_type)])
        return lambda command: without_defaults(values(command), defaults, keep=required)
    return values if len(names) > 1 else lambda command: (values(command),)


# This gives the same bytes as `msgpack`, and is three times as fast.
_pack: Final = msgspec.msgpack.encode
_new: Final = tuple.__new__  # Creates a NamedTuple in a third of the usual time.
_TASK_FIELDS: Final = len(NewTask._fields)
_TO_PLAIN: Final[dict[Any, Convert]] = {NEW_TASKS: _plain_tasks, Command: _plain_command}
_FROM_PLAIN: Final[dict[Any, Convert]] = {NEW_TASKS: _new_tasks, Command: _command}
_PACKERS: Final = {
    command: _packer(command, declared.code) for command, declared in COMMANDS.items()
}
_BUILDERS: Final = {declared.code: _builder(command) for command, declared in COMMANDS.items()}
