"""Cancelling, retrying and removing tasks on request."""

from __future__ import annotations

from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import (
    of_task,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import exceptions, leases, outcomes, suspects, transitions
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Cancel,
    Removed,
    RemoveDead,
    Retry,
)

RETRYABLE: tuple[TaskStatus, ...] = (TaskStatus.FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED)


@handles(Cancel, code=10, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def cancel(state: State, command: Cancel) -> Accepted | Refused:
    """Cancel a waiting task now. If the task is running, ask its worker to stop it."""
    task = state.task(command.namespace, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status is TaskStatus.CANCELLED:
        return Accepted(task.id, task.status, is_duplicate=True)
    if task.status.is_final:
        return Refused(
            Refusal.NOT_CANCELLABLE,
            f"task {task.id} is {task.status}: it has ended already",
            ("not_cancellable", task.id, task.status),
        )

    if task.status is not TaskStatus.PROCESSING:
        transitions.finish(state, task, TaskStatus.CANCELLED)
        return Accepted(task.id, task.status)

    run = transitions.run_of(state, task)
    is_repeat = run.cancel_requested
    if not is_repeat:
        run.cancel_requested = True
        state.happened("cancel_requested", task, worker_id=run.worker_id)
    return Accepted(task.id, task.status, is_duplicate=is_repeat)


@handles(Retry, code=11, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def retry(state: State, command: Retry) -> Accepted | Refused:
    """Restart a failed, cancelled or expired task, as if it had just been submitted."""
    task = state.task(command.namespace, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status not in RETRYABLE:
        return Refused(
            Refusal.NOT_RETRYABLE,
            f"task {task.id} is {task.status}: only a failed, cancelled or expired one is retried",
            ("not_retryable", task.id, task.status),
        )

    begin_anew(state, task)
    return Accepted(task.id, task.status)


@handles(RemoveDead, code=19, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def remove_dead(state: State, command: RemoveDead) -> Removed | Refused:
    """Remove a dead letter permanently."""
    task = state.task(command.namespace, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status is not TaskStatus.FAILED:
        return Refused(
            Refusal.NOT_REMOVABLE,
            f"task {task.id} is {task.status}: only a dead letter is removed",
            ("not_removable", task.id, task.status),
        )

    transitions.delete(state, task)
    return Removed(task.id)


def begin_anew(state: State, task: Task) -> None:
    """Return an ended task to its queue, as if it had just been submitted."""
    state.bytes_ended -= sizes.task_bytes(task)
    run = transitions.run_of(state, task)
    run.attempts = 0
    suspects.forget_losses(run)
    outcomes.forget_unstarted(state, run)
    exceptions.forget(state, run)
    run.cancel_requested = False
    transitions.set_error(state, run, None)
    state.bytes_used -= sizes.blob_bytes(run.progress) + sizes.ENDED_BYTES
    run.progress = run.progress_content_type = None
    state.bytes_used -= sizes.stream_bytes(run.output) + sizes.stream_bytes(run.logs)
    run.output = run.logs = None
    run.worker_id = None
    run.started_at_ms = None
    run.finished_at_ms = None
    ttl_ms = task.spec.policy.ttl_ms
    if ttl_ms is not None:
        task.expires_at_ms = state.now.wall_ms + ttl_ms
    state.task_opened(task)
    transitions.make_ready(state, task)
