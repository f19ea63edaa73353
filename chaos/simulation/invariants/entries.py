"""Replays entries for the invariants that are checked after a run.

The merged log (`Judge.ledger`) has each entry that any node has applied.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Protocol

from quorate.base.values.events import Event
from quorate.chaos.simulation.clients.clients import tag_of
from quorate.chaos.simulation.history import Attempt
from quorate.chaos.simulation.invariants.raft import Applied
from quorate.chaos.simulation.workload_catalogue import WORKLOADS
from quorate.cluster import codec
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.commands import Command, NotLookedUp
from quorate.cluster.state_machine.machine import StateMachine

Finding = tuple[str, str]  # The violated rule, and a description of the violation.
Replies = Sequence[tuple[Command[Any], Any]]  # An entry's commands with their replies.


class Invariant(Protocol):
    """Follows a state machine to which the merged log is applied after the run."""

    def after(self, replies: Replies, events: Sequence[Event], /) -> Iterator[Finding]:
        """Check the entry that was just applied."""


class ReadInvariant(Invariant, Protocol):
    """An invariant that also checks what clients have read, and the last state."""

    def read(self, read: Attempt, /) -> Iterator[Finding]:
        """Check a result that a client got at the index of the newest entry."""

    def finished(self) -> Iterator[Finding]:
        """Check the state after the last entry."""


class EntryInvariant(Protocol):
    """An invariant that also needs the state before each entry. It runs after the others."""

    def before(self) -> None:
        """Record the state before the next entry is applied."""

    def after(self, index: int, replies: Replies, events: Sequence[Event], /) -> Iterator[Finding]:
        """Check the entry at *index*, which was just applied."""


class LoadedInvariants:
    """The `invariants` and `entry_invariants` of all loaded workloads, as one `EntryInvariant`."""

    def __init__(self, machine: StateMachine) -> None:
        self._first = [kind(machine) for each in WORKLOADS for kind in each.invariants]
        kinds = [kind for each in WORKLOADS for kind in each.entry_invariants]
        self._last = [kind(machine, self._first) for kind in kinds]

    def before(self) -> None:
        for invariant in self._last:
            invariant.before()

    def after(self, index: int, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        for first in self._first:
            yield from first.after(replies, events)
        for last in self._last:
            yield from last.after(index, replies, events)


class EntryResult(NamedTuple):
    """The replies and events of one entry, except for commands that lacked their archived rows."""

    replies: list[tuple[Command[Any], Any]]
    events: tuple[Event, ...]

    def tagged(self) -> Iterator[tuple[str, Any]]:
        """Yield the tag and the reply of each command that a client has tagged."""
        for command, reply in self.replies:
            tag = tag_of(command)
            if tag is not None:
                yield tag, reply


def apply_entry(machine: StateMachine, index: int, applied: Applied) -> EntryResult:
    """Apply one entry of the merged log, which must have commands."""
    assert applied.command is not None
    entry = codec.unpack_entry(applied.command)
    commands = [command for group in entry.groups for command in group.commands]
    result = machine.apply_entry(
        commands,
        index=index,
        term=applied.term,
        cluster_time_ms=entry.cluster_time_ms,
        wall_time_ms=entry.wall_time_ms,
    )
    pairs = zip(map(without_rows, commands), result.replies, strict=True)
    replies = [(command, reply) for command, reply in pairs if not isinstance(reply, NotLookedUp)]
    return EntryResult(replies, result.events)


def without_rows(command: Command[Any]) -> Command[Any]:
    """The command as its client sent it, without the archived rows that were attached to it."""
    return command.command if isinstance(command, WithRows) else command
