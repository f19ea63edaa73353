"""Converts a task returned by the cluster's API to Django's `TaskResult`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, NamedTuple

from django.conf import settings
from django.utils import timezone

from quorate.client.submissions import Submission
from quorate.conversion.encryption.child_data import is_sealed, unsealed
from quorate.conversion.encryption.envelopes import decrypt, opened
from quorate.django.encryption import of_arguments
from quorate.django.interface import Task, TaskError, TaskResult, TaskResultStatus
from quorate.django.task import PRIORITY_ENTRY
from quorate.exception_names import current_name
from quorate.protocol.wire.ids import unix_ms_of
from quorate.protocol.wire.timestamps import of_caller

if TYPE_CHECKING:
    from quorate.worker.context import Context

Stored = Mapping[str, Any]  # A task, as `GET /tasks/{id}` returns it.

_FINISHED: Mapping[str, Any] = {
    "completed": TaskResultStatus.SUCCESSFUL,
    "failed": TaskResultStatus.FAILED,
    "cancelled": TaskResultStatus.FAILED,
    "expired": TaskResultStatus.FAILED,
}
# The exception class to report to Django for a task that was cancelled or has expired.
ERRORS = {"cancelled": "quorate.TaskCancelled", "expired": "quorate.TaskExpired"}
OTHER_ERROR = "quorate.TaskFailed"  # For other failures without an exception, such as a timeout.
# An exception with this attribute stands for the exception of that import path.
STANDS_FOR = "django_exception_class_path"
# Completes the response to a submission if it has only an id and a status. That happens if it
# repeats a task that was removed, or if the node could not read the task in time.
UNREAD: Stored = {
    **dict.fromkeys(("created_at", "started_at", "finished_at", "worker_id", "result", "error")),
    "attempts": 0,
    "exceptions": [],
}


class Runs(NamedTuple):
    """The worker that ran each attempt of a task, and the start time of the first attempt."""

    worker_ids: list[str]
    started_at: datetime | None


def count_runs(stored: Stored) -> int:
    """Count all started attempts. The cluster's `attempts` field counts only failed attempts."""
    has_unfailed_attempt = stored["status"] == "completed" or _is_running(stored)
    return int(stored["attempts"]) + (1 if has_unfailed_attempt else 0)


def only_run(stored: Stored) -> Runs | None:
    """Build `Runs` without reading the task's events. This works for at most one attempt.

    Return None if the task's events are needed. The caller must then use `runs_from`.
    """
    count = count_runs(stored)
    worker_id = stored["worker_id"]
    was_replayed = stored.get("step_counts") and stored["deliveries"] > 1
    if count > 1 or was_replayed or (count == 1 and worker_id is None):
        return None
    return Runs([worker_id] * count, as_date(stored["started_at"]))


def runs_from(events: Iterable[Mapping[str, Any]], stored: Stored) -> Runs:
    """Build `Runs` from a task's events.

    If the `leased` event of an earlier attempt is missing, that attempt gets an empty worker id.
    """
    leases = [event for event in events if event["kind"] == "leased"]
    leased = {event["attempt"]: event for event in leases}
    count = count_runs(stored)
    worker_ids = [leased[n]["worker_id"] if n in leased else "" for n in range(1, count + 1)]
    if worker_ids and not worker_ids[-1]:
        worker_ids[-1] = stored["worker_id"] or ""
    created_at, started_at = as_date(stored["created_at"]), as_date(stored["started_at"])
    # `started_at` is that of the latest run. Go back by the time since the first one.
    if created_at is not None and started_at is not None and count in leased:
        runs = leases if stored.get("step_counts") else leased.values()  # A replay is no attempt.
        passed_ms = leased[count]["time"] - min(event["time"] for event in runs)
        started_at = max(created_at, started_at - timedelta(milliseconds=passed_ms))
    return Runs(worker_ids, started_at)


def in_outbox(task_id: str, submission: Submission[Any], refusal: str | None = None) -> Stored:
    """Describe a task that the cluster does not have yet, as the cluster would."""
    options = submission.options
    return {
        **UNREAD,
        "id": task_id,
        "type": submission.type,
        "data": submission.data,
        "queue": options["queue"],
        "meta": options.get("meta", {}),
        "run_at": of_caller(options["run_at"]) if "run_at" in options else None,
        "created_at": _time_of(task_id),
        "status": "pending" if refusal is None else "failed",
        "error": refusal,
    }


def from_lease(context: Context, data: Mapping[str, Any]) -> Stored:
    """Describe a running task from its lease alone, which says nothing about earlier attempts."""
    times = context._first_attempt or {
        "run_at": None,
        "created_at": context._created_at or _time_of(context.task_id),
        "started_at": datetime.now(UTC).isoformat(),
    }
    return {
        **UNREAD,
        **times,
        "id": context.task_id,
        "data": data,
        "queue": context.queue,
        "meta": context.meta,
        "status": "processing",
        "attempts": context.attempt - 1,
    }


def as_submitted(task: Task[..., Any], stored: Stored, backend: str) -> Task[..., Any]:
    """Return *task* with the options that *stored* was submitted with."""
    priority = int(stored["meta"].get(PRIORITY_ENTRY, 0))
    queue = stored["queue"]
    run_after = as_date(stored["run_at"])
    current = task.priority, task.queue_name, task.run_after, task.backend
    if (priority, queue, run_after, backend) == current:
        return task  # A copy would check all its options again.
    return task.using(priority=priority, queue_name=queue, run_after=run_after, backend=backend)


def result_of(stored: Stored, task: Task[..., Any], runs: Runs) -> TaskResult[Any]:
    """Build Django's `TaskResult` from the *stored* form of *task*."""
    data = stored["data"]
    if is_sealed(data):
        data = unsealed(data, (task.module_path, *getattr(task, "former_names", ())))[0]
    # The data may not be a dict if a program other than Django submitted the task.
    data = as_call(data) if isinstance(data, dict) else {}
    data = decrypt(data) if of_arguments(task).is_encrypted else data
    unfinished = TaskResultStatus.RUNNING if _is_running(stored) else TaskResultStatus.READY
    result: TaskResult[Any] = TaskResult(
        task=task,
        id=stored["id"],
        status=_FINISHED.get(stored["status"], unfinished),
        enqueued_at=as_date(stored["created_at"]),
        started_at=runs.started_at,
        last_attempted_at=as_date(stored["started_at"]),
        finished_at=as_date(stored["finished_at"]) if stored["status"] in _FINISHED else None,
        args=data.get("args", []),
        kwargs=data.get("kwargs", {}),
        backend=task.backend,
        errors=_errors(stored),
        worker_ids=runs.worker_ids,
    )
    change(result, _return_value=opened(stored.get("result")))
    return result


def as_call(data: Any) -> Any:
    """Return *data*. If `notify` has submitted it, make it the only argument of a call."""
    is_notification = isinstance(data, dict) and data.keys() >= {"id", "status", "finished_at"}
    return {"args": [data]} if is_notification else data


def change(result: TaskResult[Any], **values: Any) -> None:
    """Set attributes of a frozen `TaskResult`. Only the backend may do this."""
    for name, value in values.items():
        object.__setattr__(result, name, value)


def as_date(text: str | None) -> datetime | None:
    """Parse a timestamp from the cluster. Return a naive datetime if `USE_TZ` is off."""
    if text is None:
        return None
    moment = datetime.fromisoformat(text)
    return moment if settings.USE_TZ else timezone.make_naive(moment)


def _is_running(stored: Stored) -> bool:
    """Whether an attempt has begun and not ended. It goes on while the task waits for steps."""
    if stored["status"] == "pending":
        is_woken = bool(stored.get("step_counts")) and stored["error"] is None
        return is_woken and stored["started_at"] is not None
    # A task that waits for its dependencies has not started.
    return stored["status"] == "processing" or (
        stored["status"] == "blocked" and stored["started_at"] is not None
    )


def _errors(stored: Stored) -> list[TaskError]:
    """The exceptions of failed attempts, plus the final error if it was not an exception."""
    raised = stored["exceptions"]
    errors = [
        TaskError(exception_class_path=_exception_path(error), traceback=error["traceback"] or "")
        for error in raised
    ]
    status, reason = stored["status"], stored["error"] or ""
    # Whether the last attempt is among them. A timeout, for example, leaves no exception.
    is_listed = bool(raised) and raised[-1]["lease_token"] == stored["lease_token"]
    has_failed = status in {"retrying", "failed"} and stored.get("waiting_for") != "snooze"
    if status in ERRORS or (has_failed and not is_listed):
        path = ERRORS.get(status, OTHER_ERROR)
        errors.append(TaskError(exception_class_path=path, traceback=reason))
    return errors


def _time_of(task_id: str) -> str | None:
    """When the id was made, which is when Django enqueued the task."""
    unix_ms = unix_ms_of(task_id)
    return None if unix_ms is None else datetime.fromtimestamp(unix_ms / 1_000, UTC).isoformat()


def _exception_path(raised: Mapping[str, Any]) -> str:
    """Return the path from which an exception can be imported today, also with `builtins.`."""
    exception_type: str | None = raised["attributes"].get(STANDS_FOR, raised["type"])
    if exception_type is None:  # The worker reported no exception type.
        return OTHER_ERROR
    return current_name(exception_type) if "." in exception_type else f"builtins.{exception_type}"
