"""The command that carries a part of a workflow from a backup. It can be repeated.

A task is *whole* once all its steps and descendants have arrived. `exporting.py` builds these
commands, and `importing.py` applies them.

The records have no numbers, tokens or references, because those are valid in one cluster only. For
the same reason, their times are calendar time.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar, Final, NamedTuple

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.commands import Command, Noted, Refused

# The fields of `SavedRun` that `Steps` has too.
OF_STEPS: Final = (
    "ended", "horizon", "restarts", "seen", "resumed_at", "hand_overs", "keeps_keys",
    "has_restarted_cancelled", "was_cut_off", "warnings", "anew", "dormant_at",
    "is_alone", "is_withdrawn",
)  # fmt: skip
# The fields of `SavedStep` that `Step` has too.
OF_STEP: Final = (
    "position", "task_id", "is_dated", "code_version", "inputs", "compensates", "stake",
    "is_uncertain", "is_message", "fate",
)  # fmt: skip


class SavedRun(NamedTuple):
    """How far a task had come. It is stored as an ended task."""

    status: str
    error: str | None = None
    result: bytes | None = None
    content_type: str | None = None
    is_large: bool = False  # If true, `result` is the ticket of an upload.
    progress: bytes | None = None
    progress_content_type: str | None = None
    attempts: int = 0
    deliveries: int = 0
    cancel_requested: bool = False
    other_code_was_cut_off: bool = False
    signal_ids: tuple[tuple[str, str], ...] = ()
    ended: int = 0
    horizon: int = 0
    restarts: int = 0
    seen: int | None = None
    resumed_at: int | None = None
    hand_overs: int = 0
    keeps_keys: bool = False
    has_restarted_cancelled: bool = False
    was_cut_off: bool = False
    warnings: tuple[str, ...] = ()
    anew: tuple[str, ...] = ()
    dormant_at: int | None = None
    is_alone: bool = False
    is_withdrawn: bool = False

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> SavedRun:
        """Build the record from unpacked *values*."""
        return cls(*values)


class SavedStep(NamedTuple):
    """An ended step. One that was open is cancelled, at a position after `Steps.dormant_at`."""

    owner: str
    name: str
    kind: str
    status: str
    created_ms: int
    finished_ms: int
    result: bytes | None = None
    content_type: str | None = None
    is_large: bool = False  # As in `SavedRun`.
    error: str | None = None
    exception: bytes | None = None
    until_ms: int | None = None  # The end of a sleep or of a backoff.
    failed_attempts: int | None = None  # Set if the step has `Attempts`.
    place: int = 0  # Of a signal: see `later_signals.py`.
    position: int = 0
    task_id: str | None = None
    is_dated: bool = False
    code_version: str | None = None
    inputs: str | None = None
    compensates: str | None = None
    stake: int = 0
    is_uncertain: bool = False
    is_message: bool = False
    fate: int = 0

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> SavedStep:
        """Build the record from unpacked *values*."""
        return cls(*values)


class DiscardedStep(NamedTuple):
    """What retries have left of a step. A `step_key` depends on it."""

    owner: str
    name: str
    times: int  # Its entry in `Steps.discarded`, or 0.
    child: tuple[str, str | None, int, int, tuple[str, str] | None] | None = None  # A `Resumable`.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> DiscardedStep:
        """Build the record from unpacked *values*."""
        return cls(*values)


@dataclass(frozen=True, slots=True)
class Resubmit(Command[Noted | Refused]):
    """Add what the workflow *task_id* lacks of these records, or nothing.

    A task comes before its steps and its descendants, and is named in *whole* after them.
    """

    op: ClassVar[str] = "resubmit"
    task_id: str
    source: int  # The log index of the backup. Parts of two backups must not be mixed.
    tasks: tuple[NewTask, ...] = ()
    runs: tuple[SavedRun, ...] = ()  # One for each task.
    steps: tuple[SavedStep, ...] = ()
    discarded: tuple[DiscardedStep, ...] = ()
    whole: tuple[str, ...] = ()
    error: str = ""  # The error that the root gets once it is whole.
    uploaded_by: str = ""
