"""Messages that one part of Quorate writes and another reads, each with its writer and its reader.

Their texts are frozen, because they are stored, or read by other releases. A type whose text only
the state machine needs stands there. This module imports nothing of ours, and must be as pure as
the state machine.
"""

from typing import Final, NamedTuple


class Prefix(NamedTuple):
    """A kind of message that is recognised by its first words."""

    words: str
    separator: str = " "

    def message(self, rest: str) -> str:
        """The message of this kind that continues with *rest*."""
        return f"{self.words}{self.separator}{rest}"

    def matches(self, message: str | None) -> bool:
        """Whether *message* is of this kind."""
        return message is not None and message.startswith(self.words)


# The error of a task that a dependency has cancelled.
BY_DEPENDENCY: Final = Prefix("its dependency")
# The error of a workflow from a backup: until its last part has come, and afterwards.
INCOMPLETE: Final = Prefix("resubmit_incomplete:")
RESUBMITTED: Final = Prefix("resubmitted:")
# The error of an invalid child or sleep.
REJECTED: Final = Prefix("the cluster rejected a step", ": ")


class ChosenRetry:
    """The error of an attempt that a handler has ended with `Retry`."""

    @staticmethod
    def message(reason: str) -> str:
        """The error for *reason*, which may be empty."""
        return f"Retry: {reason}" if reason else "Retry"

    @staticmethod
    def matches(error: str | None) -> bool:
        """Whether *error* is of this kind."""
        return (error or "").partition(":")[0] == "Retry"
