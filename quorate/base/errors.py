"""The base class of Quorate's errors, and the errors that several parts share.

QuorateError
├── NotCommitted            the command was not and will not be applied; safe to repeat
│   ├── NoQuorum            no leader could be reached in time
│   ├── Overloaded          too many requests are in progress
│   └── CommandTooLarge     the command does not fit into a log entry
├── ChangeRefused           the change of members or leader was rejected
│   └── MemberUnknown       no member has this id
├── OutcomeUnknown          the command may have been applied; a repeat must have the same ids
├── NotCaughtUp             this node did not apply the requested index in time
│   └── OutOfService        this node has halted or diverged, and will not catch up
├── BodyUnavailable         no node that could be reached has an intact copy of a task's data
├── EntriesGone             the requested log entries are no longer kept
├── EventsLost              events that the reader has not received are no longer kept
├── StorageError            the data directory cannot be used
│   ├── StorageDamaged      a file is damaged
│   ├── BackupIncomplete    a backup was saved, but lacks bodies that no member has
│   ├── BackupDiscarded     a backup was not saved, because it lacks such bodies
│   └── StorageMismatch     the directory belongs to another node, cluster or version
├── WireError               a peer violated the protocol
├── BrokenPromise           an invariant was violated; the node stops
├── EntryRaised             a log entry raised an exception when a command replayed it
├── UnsupportedVersion      a log, snapshot or peer is newer than this program
├── ResourceFailed          a `@resource` could not be opened, or failed while it was open
├── EncryptionError         a key is missing or wrong, or an encrypted value was changed
└── ConfigurationError      an option is invalid or missing
    └── ClusterReplaced     the data directory belongs to a cluster that a restore has replaced
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quorate.base.values.events import Position
    from quorate.base.values.payloads import Stored


class QuorateError(Exception):
    """Base class of all errors that Quorate raises on purpose."""

    def __reduce__(self) -> tuple[Any, ...]:
        # The constructors of some subclasses take more than `args`, so the default copy and pickle
        # would fail.
        return Exception.__new__, (type(self), *self.args), self.__dict__


class NotCommitted(QuorateError):
    """The command was not and will not be applied. It is safe to repeat it."""


class NoQuorum(NotCommitted):
    """No leader with a majority could be reached in time."""


class Overloaded(NotCommitted):
    """Too many requests are in progress. It is safe to repeat the command later."""


class CommandTooLarge(NotCommitted):
    """The command does not fit into a log entry. Repeating it does not help."""


class ChangeRefused(QuorateError):
    """The change of members or leader was rejected. The message says why."""


class MemberUnknown(ChangeRefused):
    """No member has this id."""


class OutcomeUnknown(QuorateError):
    """The command may have been applied. A retry must use the same ids, such as task ids.

    See the Raft dissertation, §6.3.
    """


class NotCaughtUp(QuorateError):
    """This node did not apply the requested index in time."""


class OutOfService(NotCaughtUp):
    """This node has halted or diverged, and answers no reads."""


class BodyUnavailable(QuorateError):
    """A body, such as a task's data, could not be read from this node or a peer in time."""

    def __init__(self, message: str, bodies: tuple[Stored, ...] = ()) -> None:
        super().__init__(message)
        self.bodies = bodies  # The bodies that were not found.


class EntriesGone(QuorateError):
    """The requested log entries were deleted, because a snapshot has replaced them."""

    def __init__(self, message: str, first: int) -> None:
        super().__init__(message)
        self.first = first  # The index of the oldest entry that is kept.


class EventsLost(QuorateError):
    """Events that the reader has not received are no longer kept. Read the state instead."""

    def __init__(self, message: str, oldest: Position) -> None:
        super().__init__(message)
        self.oldest = oldest  # All events after this position are kept.


class StorageError(QuorateError):
    """The data directory cannot be used."""


class StorageDamaged(StorageError):
    """A file is damaged. The message says which file, where, and how to repair it."""


class BackupIncomplete(StorageError):
    """A backup was saved and can be restored, but lacks bodies that were damaged."""


class BackupDiscarded(StorageError):
    """A backup lacks bodies, and was not saved, because it would take the place of a whole one."""


class StorageMismatch(StorageError):
    """The data directory belongs to another node, another cluster or another version."""


class WireError(QuorateError):
    """A peer violated the protocol. Its connection is closed."""


class BrokenPromise(QuorateError):
    """An invariant was violated. The node stops, so that the fault cannot spread."""


class EntryRaised(QuorateError):
    """A log entry raised an exception when a command replayed it. The message says what to do."""


class UnsupportedVersion(QuorateError):
    """A log, a snapshot or a peer uses a version that this program does not support."""


class ResourceFailed(QuorateError):
    """A `@resource` could not be opened, or failed while it was open. The message names it."""


class EncryptionError(QuorateError):
    """A key is missing or wrong, or an encrypted value was changed or cannot be compared."""


class ConfigurationError(QuorateError, ValueError):
    """An option is invalid or missing. The message says which one and how to correct it."""


class ClusterReplaced(ConfigurationError):
    """The data directory belongs to a cluster that a restore has replaced."""


def how_to_install(extra: str) -> str:
    """The advice for a missing extra. The package `quorate` on PyPI is another project."""
    return f"in Quorate's clone, run pip install '.[{extra}]', or add [{extra}] to its wheel's path"
