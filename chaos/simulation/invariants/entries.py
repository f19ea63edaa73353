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


class Exemptions:
    """The base of an invariant whose feature is an exception to the rules in `queues.py`."""

    def removes(self, _task_id: str, /) -> bool:
        """Whether the feature allows the current entry to remove this task."""
        return False

    def is_child(self, _task_id: str, /) -> bool:
        """Whether a bulk action may leave this task to its ancestors, or skip it for them."""
        return False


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
