"""The exceptions that a client raises.

QuorateError
├── NotCommitted            the request was not executed: no node reached, or no quorum
├── OutcomeUnknown          the response was lost: the request may have been executed
├── RequestRefused          the cluster rejected the request; `code` says why
│   ├── Unauthorized        the nodes need a valid token
│   ├── Forbidden           the token lacks a role, or is not valid for the queue
│   ├── TaskUnknown
│   ├── TaskEnded           the task takes no more signals, and no cancel
│   ├── StepsFull           the task has too many steps to take a signal
│   ├── WorkerUnknown       the worker must register first
│   ├── WorkerLost          the worker's session has ended: register again
│   ├── LeaseLost           the lease has expired or was superseded: stop the task
│   ├── ClusterFull         the memory or disk quota is used up, and retries did not help
│   ├── QueueFull           as many tasks wait in the queue as its `max_length` allows
│   ├── LimitUnknown
│   ├── LimitsFull          there are too many limits
│   ├── EntriesGone         the requested log entries are no longer kept
│   ├── EventsGone          events that the reader has not received are no longer kept
│   ├── OutputGone          values that the reader has not received are no longer kept
│   └── InvalidRequest      `errors` names each wrong field
├── WriteConflict           a key of the store has another version, or is final
├── LockLost                somebody else may have held a lock while its block ran
├── Restarted               a new run has replaced output that the reader has received
├── MessagesMissed          a subscriber without `on_gap` may have missed messages
└── NoResult                the task has ended without a result; `task` has its last state
    ├── TaskFailed          `error`, `traceback` and more describe its last attempt
    ├── TaskCancelled
    └── TaskExpired         it waited for longer than its ttl
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

from quorate.base.errors import QuorateError
from quorate.protocol.wire.encoding import Undecodable
from quorate.protocol.wire.unreadable import why_unreadable

if TYPE_CHECKING:
    from quorate.protocol.types import Task


class RequestRefused(QuorateError):
    """The cluster rejected the request. An immediate retry would be rejected as well.

    Attributes:
        status: the HTTP status.
        code: the reason for programs, such as `task_unknown`.
        detail: the reason for people.
        errors: the `field` and a `message` for each invalid field.
    """

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        self.status = status
        self.code = str(problem.get("code", "unknown"))
        self.detail = str(problem.get("detail", f"the node answered with HTTP {status}"))
        self.errors = tuple(problem.get("errors", ()))
        super().__init__(f"{self.detail} ({self.code})")


class Unauthorized(RequestRefused):
    """The nodes need a valid token: see the client's argument `token`."""


class Forbidden(RequestRefused):
    """The token lacks the role for this request, or is not valid for the queue."""


class TaskUnknown(RequestRefused):
    """There is no task with this id, or it is no longer kept."""


class TaskEnded(RequestRefused):
    """The task has ended, so it takes no signal or cancel, and an awaited step will not come."""


class StepsFull(RequestRefused):
    """The task's steps are near their limit, so it takes no signals. The client does not retry."""


class WorkerUnknown(RequestRefused):
    """There is no worker with this id: it must register first."""


class WorkerLost(RequestRefused):
    """The worker's session has ended: it must register again."""


class LeaseLost(RequestRefused):
    """The lease has expired or was superseded: the outcome of this attempt no longer counts."""


class ClusterFull(RequestRefused):
    """The cluster's memory or disk quota is used up. The request can be retried later."""


class QueueFull(RequestRefused):
    """The queue has reached its `max_length`. The client does not retry."""


class LimitUnknown(RequestRefused):
    """There is no limit with this name."""


class LimitsFull(RequestRefused):
    """There are too many limits: delete some."""


class EntriesGone(RequestRefused):
    """The requested log entries are no longer kept. The log now begins at index `first`."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(status, problem)
        self.first = int(problem.get("first", 1))


class EventsGone(RequestRefused):
    """Events that the reader has not received are no longer kept. Resume after `oldest`."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(status, problem)
        self.oldest = str(problem.get("oldest", ""))


class OutputGone(RequestRefused):
    """`missed` values of a task's output that the reader has not received are no longer kept."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(status, problem)
        self.missed = int(problem.get("missed", 0))
        self.oldest = str(problem.get("oldest", ""))  # The cursor of the values that are kept.
        self.is_restarted = bool(problem.get("restarted"))
        self.rewound = int(problem.get("rewound", 0))


class InvalidRequest(RequestRefused):
    """Fields of the request are wrong. `errors` names each one."""


_BY_CODE: Mapping[str, type[RequestRefused]] = {
    "unauthorized": Unauthorized,
    "forbidden": Forbidden,
    "task_unknown": TaskUnknown,
    "task_ended": TaskEnded,
    "not_cancellable": TaskEnded,
    "steps_full": StepsFull,
    "worker_unknown": WorkerUnknown,
    "worker_lost": WorkerLost,
    "lease_lost": LeaseLost,
    "cluster_full": ClusterFull,
    "queue_full": QueueFull,
    "limit_unknown": LimitUnknown,
    "limits_full": LimitsFull,
    "entries_gone": EntriesGone,
    "events_gone": EventsGone,
    "output_gone": OutputGone,
    "invalid": InvalidRequest,
}


def refusal(status: int, problem: Mapping[str, Any]) -> RequestRefused:
    """Return the exception for an error response."""
    return _BY_CODE.get(str(problem.get("code")), RequestRefused)(status, problem)


def readable(result: Any) -> Any:
    """Return a task's *result*. Raises `RequestRefused` if the real one could not be stored."""
    if reason := why_unreadable(result):
        raise refusal(404, {"code": "result_unknown", "detail": reason})
    return result


def may_blame_value(error: Exception) -> bool:
    """Whether *error* may be due to a value that the client cannot encode, or the node decode."""
    if isinstance(error, RequestRefused):
        return error.code == "undecodable"
    return type(error) in (TypeError, ValueError, OverflowError, UnicodeEncodeError, Undecodable)


def refusal_in(status: int, content: bytes) -> RequestRefused:
    """Like `refusal`, for a body that may be no JSON object, such as a proxy's page."""
    try:
        problem = json.loads(content)
    except ValueError:
        problem = None
    return refusal(status, problem if isinstance(problem, dict) else {})


class WriteConflict(QuorateError):
    """A write to the store has changed nothing, because the key has another version or is final.

    Attributes:
        version: the key's version just afterwards, or 0 if it is missing.
    """

    def __init__(self, message: str, version: int = 0, value: Any = None) -> None:
        super().__init__(message)
        self.version = version
        self._value = value  # A failed task stores public attributes, which other roles can read.

    @property
    def value(self) -> Any:
        """The key's value just afterwards, or None if it is missing."""
        return self._value


class LockLost(QuorateError):
    """A lock was lost before its block ended, so somebody else may have held it meanwhile."""


class Restarted(QuorateError):
    """The task runs again, and its new output replaces the values that the reader has received."""


class MessagesMissed(QuorateError):
    """A subscriber without `on_gap` may have missed messages. Its subscription goes on."""


class NoResult(QuorateError):
    """The task has ended without a result.

    Attributes:
        task: the task with all its fields.
        error: its error message, or None.
    """

    def __init__(self, task: Mapping[str, Any]) -> None:
        self.task = cast("Task", task)
        self.error = self.task["error"]
        because = "" if self.error is None else f": {self.error}"
        if self.error == "timeout" and task.get("timeout") is not None:
            because += f", because a run took longer than {task['timeout']:g} s"
        super().__init__(f"task {task['id']} of type {task['type']!r} {task['status']}{because}")


class TaskFailed(NoResult):
    """The task failed, and is tried again only if someone retries it manually.

    The worker's traceback and the task's warnings are printed with this exception.

    Attributes:
        exception_type: the class of the last attempt's exception, or None if it had none.
        traceback: the text of its traceback, or None.
        attributes: the public attributes of that exception.
    """

    def __init__(self, task: Mapping[str, Any]) -> None:
        super().__init__(task)
        exceptions = task.get("exceptions") or [{}]
        last = exceptions[-1]
        if last.get("lease_token") != task.get("lease_token"):
            last = {}  # The last attempt had no exception, for example because its worker was lost.
        self.exception_type: str | None = last.get("type")
        self.traceback: str | None = last.get("traceback")
        self.attributes: Mapping[str, Any] = last.get("attributes", {})
        if self.traceback is not None:
            self.add_note(f"\nOn the worker:\n{self.traceback.rstrip()}")
        for text in task.get("warnings") or ():
            self.add_note(f"\nWarning: {text}")


class TaskCancelled(NoResult):
    """The task was cancelled before it completed."""


class TaskExpired(NoResult):
    """The task waited for longer than its `ttl`."""


NO_RESULTS: Mapping[str, type[NoResult]] = {  # By the task's final status.
    "failed": TaskFailed,
    "cancelled": TaskCancelled,
    "expired": TaskExpired,
}
