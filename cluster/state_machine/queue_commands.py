"""The commands that act on queues, and on many tasks at once.

Some commands may affect more tasks than one log entry can process. Such a command starts a
background *operation* and is answered at once. The work is spread over the command's own log entry
and the following entries. The gateway supplies the operation's id.

The commands follow the conventions in `commands.py`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, NamedTuple

from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter


class PauseChanged(NamedTuple):
    """The queue is now paused or resumed. `is_duplicate` means that nothing had to change."""

    queue: str
    is_paused: bool
    is_duplicate: bool


@dataclass(frozen=True, slots=True)
class PauseQueue(Command[PauseChanged | Refused]):
    """Stop leasing a queue's tasks. Running tasks continue.

    The queue need not have tasks yet.
    """

    op: ClassVar[str] = "pause_queue"
    queue: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ResumeQueue(Command[PauseChanged | Refused]):
    """Resume a paused queue, so that workers get its tasks again."""

    op: ClassVar[str] = "resume_queue"
    queue: str
    namespace: str = DEFAULT_NAMESPACE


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


@dataclass(frozen=True, slots=True)
class ActOnTasks(Command[Started | Refused]):
    """Retry, cancel or delete the tasks that match a filter. Since state machine version 3.

    A task is not affected if it is submitted after this command, or if it ends after this command.
    """

    op: ClassVar[str] = "act_on_tasks"
    operation_id: str
    action: OperationKind  # RETRY, CANCEL or DELETE.
    filter: TaskFilter  # The times in the filter are calendar time.
    namespace: str = DEFAULT_NAMESPACE


class Removed(NamedTuple):
    """The task was removed."""

    task_id: str


@dataclass(frozen=True, slots=True)
class RemoveDead(Command[Removed | Refused]):
    """Remove one dead letter permanently."""

    op: ClassVar[str] = "remove_dead"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE
