"""The commands that act on many tasks at once.

Such a command may affect more tasks than one log entry can process. It starts a background
*operation* and gets its reply at once. The work is spread over the command's own log entry and
the following entries. The gateway supplies the operation's id.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.descriptions import all_fields, summarized
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter


class Started(NamedTuple):
    """The operation was started, now or by an earlier request. `GetOperation` has its progress."""

    operation_id: str
    is_duplicate: bool


@dataclass(frozen=True, slots=True)
class PurgeQueue(Command[Started | Refused]):
    """Remove the waiting tasks of a queue: scheduled, blocked, pending and retrying ones.

    Tasks that are submitted after this command are not removed. Neither are tasks that are running
    when the purge reaches them.
    """

    op: ClassVar[str] = "purge_queue"
    operation_id: str
    queue: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class RetryDead(Command[Started | Refused]):
    """Apply `Retry` to all dead letters, optionally filtered by queue, by type or by both.

    Tasks that fail after this command are not retried.
    """

    op: ClassVar[str] = "retry_dead"
    operation_id: str
    queue: str | None = None
    type: str | None = None
    namespace: str = DEFAULT_NAMESPACE
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 7})  # As in `Retry`.
    ended_by: int | None = field(default=None, metadata={"since": 7})  # As in `ActOnTasks`.
    keeps_keys: bool = field(default=False, metadata={"since": 8})  # As in `Retry`.
    over_ms: int = field(default=0, metadata={"since": 9})  # As in `ActOnTasks`.


@dataclass(frozen=True, slots=True)
class ActOnTasks(Command[Started | Refused]):
    """Retry, cancel, delete or wake the tasks that match a filter. Since version 3 of the rules.

    A task is not affected if it is submitted after this command, or if it ends after this command.
    """

    op: ClassVar[str] = "act_on_tasks"
    operation_id: str
    # RETRY, CANCEL, DELETE, since version 5 WAKE, since 7 RETRY_CHILDREN, since 8 RUN_NOW,
    # since 9 RESUME, and since 11 CANCEL_FAILED. RETRY_CHILDREN is then a resume of children.
    action: OperationKind
    filter: TaskFilter  # The times in the filter are calendar time.
    namespace: str = DEFAULT_NAMESPACE
    # For a deletion, as in `DeleteTask`.
    descendants_in: tuple[str, ...] | None = field(default=None, metadata={"since": 6})
    # For retries, as in `Retry`.
    may_be_alone: bool = field(default=False, metadata={"since": 7})
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 7})
    # `State.newest_arrival` when the sender checked the matches. Tasks that ended later stay.
    ended_by: int | None = field(default=None, metadata={"since": 7})
    keeps_keys: bool = field(default=False, metadata={"since": 8})  # As in `Retry`.
    # The *pace* of a retry, a resume or RUN_NOW: `total` tasks take this long.
    over_ms: int = field(default=0, metadata={"since": 9})
    total: int = field(default=0, metadata={"since": 9})
    # For a resume. `from_step` is as in `Retry`. With it, `group` selects the workflows that have
    # this `compensations.group_of`.
    from_step: str | None = field(default=None, metadata={"since": 9})
    group: str | None = field(default=None, metadata={"since": 9})
    keeps_signals: bool = field(default=False, metadata={"since": 10})  # As in `Retry.resuming`.
    # For a resume: the numbers of the tasks that it skips with their descendants, in order.
    excluded: tuple[int, ...] = field(default=(), metadata={"since": 10})
    accepted: tuple[str, ...] = field(default=(), metadata={"since": 12})  # As in `Retry`.
    takes_overtaken: bool = field(default=False, metadata={"since": 12})  # See `overtaking.py`.
    from_start: bool = field(default=False, metadata={"since": 13})  # As in `Retry`.

    @property
    def needs_forward_resume(self) -> bool:
        """Whether it needs the rules of `FORWARD_RESUME_FROM`."""
        goes_forward = self.action is OperationKind.RESUME and self.keeps_keys
        return goes_forward or self.keeps_signals

    def described(self) -> dict[str, Any]:
        """The fields for `/cluster/log`, without the text that is searched for."""
        filter_ = summarized(self.filter._asdict())
        if self.filter.text is not None:
            filter_["text"] = f"{len(self.filter.text)} characters"
        if self.filter.error is not None:  # A variant may have a name from the task's data.
            filter_["error"] = self.filter.error.group or "…"
        filter_["arguments"] = [name for name, _ in self.filter.arguments]
        summary = {"action": self.action.value, "filter": filter_, "excluded": len(self.excluded)}
        return all_fields(self) | summary


@dataclass(frozen=True, slots=True)
class CancelOperation(Command[Noted | Refused]):
    """End an operation now. The tasks that it has changed stay changed."""

    op: ClassVar[str] = "cancel_operation"
    operation_id: str
    namespace: str = DEFAULT_NAMESPACE
