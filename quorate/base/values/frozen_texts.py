"""Messages that one part of Quorate writes and another reads, each with its writer and its reader.

The texts must never change, because they are stored, or read by other releases. Messages that only
the state machine needs are defined there. This module imports nothing from Quorate, and must be as
pure as the state machine.
"""

import re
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
# The error of a cancelled workflow in which a step has completed all the same.
IN_SPITE_OF_CANCEL: Final = Prefix("in spite of the cancel", ", ")
# The error of a workflow from a backup: until its last part has come, and afterwards.
INCOMPLETE: Final = Prefix("resubmit_incomplete:")
RESUBMITTED: Final = Prefix("resubmitted:")
# The error of a child that waits for its workflow to be retried: see `workflows/steps/dormancy.py`.
DORMANT: Final = RESUBMITTED.message("this child is from a backup, and goes on with its workflow")
# The error of a task or a step at which a retry has stopped, because it cannot resume a child.
STOPPED: Final = Prefix("retry_stopped", ": ")
# The error of an invalid child or sleep.
REJECTED: Final = Prefix("the cluster rejected a step", ": ")
# The message of `Undecodable` for a value with too many levels.
TOO_DEEP: Final = Prefix("nested", " deeper than ")
# The whole message for an unknown field. A newer client then repeats its request without hints.
UNKNOWN_FIELD: Final = "unknown field"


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


class StepFailure:
    """The message of `StepFailed`, and the advice that may follow it in the error of a workflow."""

    # Bulk actions select tasks by these expressions, so a change needs new rules.
    _STEP = re.compile(r"""\bstep (['"])(.{1,255}?)\1 (?:failed|was cancelled)""", re.ASCII)
    _WRAPPING = re.compile(
        r"""^(?:StepFailed: step (?:'[^']*'|"[^"]*") failed: )+|\. To start over, .*"""
    )

    @staticmethod
    def message(step: str, status: str, error: str | None) -> str:
        """The message for a *step* that has ended with this *status* and *error*."""
        how = "was cancelled" if status == "cancelled" else status
        return f"step {step!r} {how}: {error}" if error else f"step {step!r} {how}"

    @staticmethod
    def advice(start: str) -> str:
        """The advice to resume from the step that *start* describes."""
        return f". To start over, use `quorate resume ID --from STEP --new-keys` with {start}"

    @classmethod
    def steps_in(cls, line: str) -> list[str]:
        """The names of the steps in the first *line* of an error, outermost first."""
        return [name for _, name in cls._STEP.findall(line)]

    @classmethod
    def error_in(cls, line: str) -> str:
        """The error of the innermost step, without the advice. Other lines stay as they are."""
        return cls._WRAPPING.sub("", line)


class StopReason(NamedTuple):
    """The error of a step at which a retry has stopped."""

    task_id: str  # The child or descendant that cannot go on.
    reason: str

    def to_error(self) -> str:
        """The text that the step stores."""
        return STOPPED.message(f"task {self.task_id} {self.reason}")

    @staticmethod
    def from_error(error: str | None) -> "StopReason | None":
        """The inverse of `to_error`. None for other errors, also for that of a stopped task."""
        words = (error or "").split(" ", 3)
        has_reason = STOPPED.matches(error) and len(words) == 4 and words[1] == "task"
        return StopReason(words[2], words[3]) if has_reason else None


class FieldDetail(NamedTuple):
    """The detail of a refusal that concerns one field of the request."""

    field: str
    message: str

    def to_text(self) -> str:
        """The text for `Refused.detail`."""
        return f"{self.field}: {self.message}"

    @staticmethod
    def from_text(detail: str) -> "FieldDetail":
        """The inverse of `to_text`."""
        field, _, message = detail.partition(": ")
        return FieldDetail(field, message)
