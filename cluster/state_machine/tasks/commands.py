"""The commands that submit tasks, report on their runs and change them, and their replies."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE, UNKNOWN_CONTENT_TYPE, NewTask
from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.model import TaskStatus


class SubmittedTask(NamedTuple):
    """The reply for one task: its id and whether it existed already."""

    task_id: str
    # None if the submission is a duplicate of a task that has since been removed.
    status: TaskStatus | None
    is_duplicate: bool


class Submitted(NamedTuple):
    """One reply per task, in the same order as the tasks in the command."""

    tasks: tuple[SubmittedTask, ...]


@dataclass(frozen=True, slots=True)
class Submit(Command[Submitted | Refused]):
    """Add all the tasks, or none.

    A task is a duplicate if an earlier task had the same body and the same id or idempotency key. A
    duplicate is not added, and the reply names the earlier task instead.
    """

    op: ClassVar[str] = "submit"
    tasks: tuple[NewTask, ...]
    # The patterns of the queues that the submitter may see; None: all queues. The tasks of other
    # queues never count as earlier tasks, and no task follows its type into such a queue.
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 4})


@dataclass(frozen=True, slots=True)
class SubmitEach(Command[tuple[SubmittedTask | Refused, ...]]):
    """Add the tasks of several independent submissions. Each is accepted or refused separately."""

    op: ClassVar[str] = "submit"
    tasks: tuple[NewTask, ...]
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 4})  # As in `Submit`.


@dataclass(frozen=True, slots=True)
class SetKeyRetention(Command[Noted]):
    """Set how long idempotency keys are remembered, including the keys that are stored already.

    The leader proposes its own setting. Since state machine version 4.
    """

    op: ClassVar[str] = "set_key_retention"
    retention_ms: int


class Accepted(NamedTuple):
    """The command was accepted, either now or when the same command was sent before."""

    task_id: str
    status: TaskStatus
    is_duplicate: bool = False


@dataclass(frozen=True, slots=True)
class Complete(Command[Accepted | Refused]):
    """Accept a result, unless a newer lease has superseded the token."""

    op: ClassVar[str] = "complete"
    task_id: str
    lease_token: int
    result: bytes
    content_type: str = UNKNOWN_CONTENT_TYPE
    namespace: str = DEFAULT_NAMESPACE
    # If this is set, `result` is the ticket of an upload with this owner.
    uploaded_by: str | None = field(default=None, metadata={"since": 4})
    # As in `Restart`. Unread messages are handed over to a next task: see `messages/`.
    read: tuple[tuple[str, int], ...] | None = field(default=None, metadata={"since": 6})
    unset: bytes | None = field(default=None, metadata={"since": 11})  # See `payloads.with_unset`.


class BatchCompleted(NamedTuple):
    """The lease tokens of the results that were refused. All other results were accepted."""

    refused: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class CompleteBatch(Command[BatchCompleted]):
    """Do the same as a `Complete` for each result. Since state machine version 3."""

    op: ClassVar[str] = "complete_batch"
    results: tuple[tuple[str, int, bytes], ...]  # Task id, lease token and result.
    content_type: str = UNKNOWN_CONTENT_TYPE
    namespace: str = DEFAULT_NAMESPACE
    # As in `Complete`, by the place in `results`.
    unset: tuple[tuple[int, bytes], ...] | None = field(default=None, metadata={"since": 11})


@dataclass(frozen=True, slots=True)
class Fail(Command[Accepted | Refused]):
    """Count a failed attempt: retry after the backoff, or make the task a dead letter.

    *started* is false if the handler could not start because the task is incompatible with the
    worker's code. In that case no attempt is counted, and the task is retried for several minutes,
    on another worker if possible.
    """

    op: ClassVar[str] = "fail"
    task_id: str
    lease_token: int
    error: str
    retry: bool = True
    namespace: str = DEFAULT_NAMESPACE
    started: bool = field(default=True, metadata={"since": 3})
    # The description of the handler's exception.
    exception: bytes | None = field(default=None, metadata={"since": 3})
    # The delay before the next run, instead of the task's backoff.
    retry_after_ms: int | None = field(default=None, metadata={"since": 4})
    # If false, the task is *snoozed*: the run uses no attempt and is no failure.
    counts: bool = field(default=True, metadata={"since": 4})
    # One of the task's limits, under which no task starts during that delay.
    pause: str | None = field(default=None, metadata={"since": 4})
    # Whether the handler has ended because of a request to cancel. A task with steps needs this,
    # because its other failures are retried even after such a request.
    is_cancelled: bool = field(default=False, metadata={"since": 4})
    # The function whose newest attempt has ended the run. The other fields then apply to that step.
    step: str | None = field(default=None, metadata={"since": 5})
    # With `step`: the `StepCursor` up to which the handler has nothing else to do.
    cursor: tuple[int, int] | None = field(default=None, metadata={"since": 5})
    # Whether the handler's process has died, which counts against the functions that had begun.
    has_crashed: bool = field(default=False, metadata={"since": 5})
    # Whether the task's batch has failed as a whole, so that another item may be the cause.
    is_of_batch: bool = field(default=False, metadata={"since": 5})
    # Without `retry`: whether the worker has found a mistake, and the handler has not given up.
    is_mistake: bool = field(default=False, metadata={"since": 13})

    @property
    def chooses_retry(self) -> bool:
        """Whether the worker says when the task runs again."""
        return self.retry_after_ms is not None or not self.counts or self.pause is not None


@dataclass(frozen=True, slots=True)
class Release(Command[Accepted | Refused]):
    """Return an unfinished task to its old queue position, without counting an attempt."""

    op: ClassVar[str] = "release"
    task_id: str
    lease_token: int
    namespace: str = DEFAULT_NAMESPACE
    # False if the handler has not started, so that even a task that starts at most once returns.
    started: bool = field(default=True, metadata={"since": 12})


@dataclass(frozen=True, slots=True)
class Report(Command[Accepted | Refused]):
    """Set a running task's progress."""

    op: ClassVar[str] = "report"
    task_id: str
    lease_token: int
    progress: bytes
    content_type: str = UNKNOWN_CONTENT_TYPE
    namespace: str = DEFAULT_NAMESPACE
    # If *progress* contains a checkpoint: a few bytes that are the same for equal checkpoints.
    checkpoint_digest: bytes | None = field(default=None, metadata={"since": 12})


@dataclass(frozen=True, slots=True)
class Cancel(Command[Accepted | Refused]):
    """Cancel a waiting task immediately. If the task is running, ask its worker to stop it."""

    op: ClassVar[str] = "cancel"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE
    # Ends the task and its descendants at once, even if they are running or have steps.
    force: bool = field(default=False, metadata={"since": 4})


@dataclass(frozen=True, slots=True)
class Wake(Command[Accepted | Refused]):
    """Let a blocked workflow replay. For any other unfinished task, this is a duplicate."""

    op: ClassVar[str] = "wake"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class RunNow(Command[Accepted | Refused]):
    """End the backoff of a task or its steps. For another unfinished task, this is a duplicate."""

    op: ClassVar[str] = "run_now"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class Retry(Command[Accepted | Refused]):
    """Return a failed, cancelled or expired task to its queue and reset its attempts."""

    op: ClassVar[str] = "retry"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE
    # This step and those added after it are discarded too.
    from_step: str | None = field(default=None, metadata={"since": 4})
    # So are the signals that arrived after that step.
    discards_signals: bool = field(default=False, metadata={"since": 5})
    # The ids of descendants that new tasks replace. Only old logs have them.
    anew: tuple[str, ...] = field(default=(), metadata={"since": 6})
    # Whether the functions that have raised keep their keys, also in the children that resume.
    keeps_keys: bool = field(default=False, metadata={"since": 6})
    # Whether a child runs even if its parent cannot wait for it again.
    may_be_alone: bool = field(default=False, metadata={"since": 7})
    # The patterns of the queues whose ancestors and descendants it may change. None means all.
    visible: tuple[str, ...] | None = field(default=None, metadata={"since": 7})
    # Whether it is a resume. Only old logs have other retries.
    is_resume: bool = field(default=False, metadata={"since": 9})
    # The steps that a person settles: see `settling.py`. `content_type` is that of the results.
    accepted: tuple[str, ...] = field(default=(), metadata={"since": 12})
    past: tuple[str, ...] = field(default=(), metadata={"since": 12})
    results: tuple[tuple[str, bytes], ...] = field(default=(), metadata={"since": 12})
    content_type: str | None = field(default=None, metadata={"since": 12})
    # Whether a task without steps loses its checkpoint.
    from_start: bool = field(default=False, metadata={"since": 13})
    failed: tuple[str, ...] = field(default=(), metadata={"since": 13})  # See `unpausing.py`.

    @classmethod
    def resuming(
        cls,
        task_id: str,
        from_step: str | None = None,
        visible: tuple[str, ...] | None = None,
        *,
        keeps_keys: bool = False,
        keeps_signals: bool = False,
        may_be_alone: bool = False,
    ) -> Retry:
        """A *resume*: a retry with safe options. Keys and signals go only with *from_step*."""
        return cls(
            task_id,
            from_step=from_step,
            discards_signals=from_step is not None and not (keeps_keys or keeps_signals),
            keeps_keys=from_step is None or keeps_keys,
            may_be_alone=may_be_alone,
            visible=visible,
            is_resume=True,
        )

    @property
    def goes_forward(self) -> bool:
        """Whether it resumes from a step with the old keys, and so keeps all completed steps."""
        return self.is_resume and self.keeps_keys and self.from_step is not None

    @property
    def settled(self) -> dict[str, str]:
        """The names of the steps that it settles, each with its field in the request."""
        fields = {name: "results" for name, _ in self.results} | dict.fromkeys(self.failed, "fail")
        return fields | dict.fromkeys(self.past, "past") | dict.fromkeys(self.accepted, "accept")


class Removed(NamedTuple):
    """The task was removed."""

    task_id: str


@dataclass(frozen=True, slots=True)
class DeleteTask(Command[Removed | Refused]):
    """Remove one task permanently, unless it is running."""

    op: ClassVar[str] = "delete_task"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE
    # The patterns of the queues whose descendants are deleted too. None: no descendant is.
    descendants_in: tuple[str, ...] | None = field(default=None, metadata={"since": 6})


@dataclass(frozen=True, slots=True)
class RemoveDead(Command[Removed | Refused]):
    """Remove one dead letter permanently."""

    op: ClassVar[str] = "remove_dead"
    task_id: str
    namespace: str = DEFAULT_NAMESPACE
    descendants_in: tuple[str, ...] | None = field(default=None, metadata={"since": 6})
