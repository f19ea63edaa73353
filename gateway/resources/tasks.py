"""`/tasks/{id}`: read, cancel or delete one task.

`submitting/` has the routes that add tasks, `searches.py` those for many tasks, and `attempts.py`
those of the worker that runs a task.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import cast

from prometheus_client.core import Metric

from quorate.base.errors import EntriesGone
from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.debounce.part import GetMerged
from quorate.cluster.state_machine.idempotency.records import KEYS_MAX, Keys
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView
from quorate.cluster.state_machine.records.sizes import KEY_BYTES
from quorate.cluster.state_machine.tasks.commands import Accepted, Cancel, DeleteTask, RunNow
from quorate.cluster.state_machine.tasks.queries import (
    GetCounts,
    GetStatus,
    GetTimeline,
    TaskTimeline,
)
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import MONITOR, OPERATE, SUBMIT, Role
from quorate.gateway.access.scopes import unknown_task
from quorate.gateway.resources.previews import delete_tree, spared_by_cancel
from quorate.gateway.responses.tasks import serialize_task
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource, path_id
from quorate.gateway.schema import metrics, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, write_headers
from quorate.gateway.schema.positions import format_position
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import READING, STALE, WAIT_SECONDS_MAX, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server import recorded_reads
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.offload import run_on_thread
from quorate.protocol.wire.retry_safety import RetrySafety


async def _merged_into(service: Service, alias: str, problem: Problem, method: str) -> str | None:
    """Resolve the id that an outbox gave to a debounced submission to the task that it joined.

    For a GET, a later task of the same debounced key counts too.
    """
    if problem.code != "task_unknown":
        return None
    merged = (await service.read(GetMerged(alias, must_have_joined=method != "GET"), STALE)).value
    return None if merged is None else merged.task_id


TASK_ID = path_id("task_unknown")._replace(resolve=_merged_into)

resource = Resource("/tasks", key=TASK_ID)

WAIT = Field(
    "wait",
    field_types.decimal_text(field_types.wait_seconds),
    f"Seconds to wait for the task to end; {WAIT_SECONDS_MAX:g} at most.",
    default=0,
)


def _wait_of(fields: FieldValues) -> tuple[float, Reading]:
    """How long to wait for a task's end, in seconds, and how fresh the read must be."""
    return min(fields[WAIT] / 1000, WAIT_SECONDS_MAX), queries.reading_of(fields)


WAITING = queries.query_of(_wait_of, WAIT, *queries.FRESHNESS)


@resource.get(
    "/{id}", roles=MONITOR + SUBMIT, scope=OWN_QUEUES, query=WAITING, problems=["task_unknown"]
)
async def get_task(call: Call, task_id: str, wait: tuple[float, Reading]) -> Reply[types.Task]:
    """Get a task, or wait until it ends."""
    wait_seconds, reading = wait
    result = await _task_when_ended(call, task_id, wait_seconds, reading)
    headers = read_headers(result, reading)
    view = or_404(result.value, "task", task_id, headers)
    return Reply(serialize_task(view), headers=headers)


@resource.get(
    "/{id}/events", roles=MONITOR, scope=OWN_QUEUES, query=READING, problems=["task_unknown"]
)
async def list_task_events(call: Call, task_id: str, reading: Reading) -> Reply[types.Timeline]:
    """List the events of a task, oldest first."""
    result = await call.service.read(GetTimeline(task_id), reading)
    headers = read_headers(result, reading)
    timeline = or_404(result.value, "task", task_id, headers)
    events = _serialize_events(timeline, call.service.cluster_prefix)
    return Reply(
        {"events": events, "count": len(events), "dropped": timeline.dropped}, headers=headers
    )


@resource.get("/{id}/path", roles=MONITOR, scope=OWN_QUEUES, problems=["task_unknown"])
async def get_task_path(call: Call, task_id: str) -> Reply[types.TaskPath]:
    """Get the nodes that handled a task's submission. Values that are not known are null.

    The replicated log says which node received a submission. The leader that appended it remembers
    for a while how long a majority took to store it.
    """
    timeline = (await call.service.read(GetTimeline(task_id), STALE)).value
    submission = or_404(timeline, "task", task_id, {}).entries[0]
    received_by = await _received_by(call.service, task_id, submission.index)
    appended_by, seconds = await _commit_details(call.service, submission.index, submission.term)
    path: types.TaskPath = {
        "index": submission.index,
        "term": submission.term,
        "received_by": received_by,
        "appended_by": appended_by,
        "commit_seconds": seconds,
    }
    return Reply(path)


FORCE = Field(
    "force",
    field_types.Check(
        field_types.one_of({"true": True, "false": False}).read, field_types.boolean.schema
    ),
    "`true` ends the task and its descendants at once, even if they are running or have steps.",
)


@resource.route(
    "DELETE",
    "/{id}",
    roles=OPERATE + SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    query=queries.fields_query(FORCE),
    statuses=[202],
    problems=["task_unknown", "not_cancellable"],
)
async def cancel(call: Call, task_id: str, query: FieldValues) -> Reply[types.CancelledTask]:
    """Cancel a task. If the task is running or has steps, its handler is told to stop.

    A failed workflow wakes, and may compensate. If it has begun to compensate already, or a
    shielded step has failed, its `status` stays `failed`, and a resume finishes the cancellation.
    """
    command = Cancel(task_id, force=bool(query[FORCE]))
    reply = cast("Reply[types.CancelledTask]", await move_task(call, command))
    may_compensate = reply.value.get("step_counts") and not command.force
    if may_compensate and (spared := await spared_by_cancel(call.service, task_id)):
        reply.value["spared"] = spared
    return reply


@resource.route(
    "POST",
    "/{id}/delete",
    roles=OPERATE + SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    problems=["task_unknown", "not_removable"],
)
async def delete_task(call: Call, task_id: str) -> Reply[types.Deleted]:
    """Delete a task permanently, with its descendants.

    It is refused for a running task, and for a workflow that has not ended: cancel those first.
    The role `submit` suffices for a completed or cancelled task that is no part of a workflow.
    """
    await _check_deletion(call, task_id)
    return await delete_tree(call, DeleteTask(task_id))


@resource.route(
    "POST",
    "/{id}/run-now",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    statuses=[202],
    problems=["task_unknown", "task_ended"],
)
async def run_now(call: Call, task_id: str) -> Reply[types.MovedTask]:
    """End the backoff of a retrying task or of its steps, or the delay of a scheduled task.

    Any other unfinished task stays as it is.
    """
    return await move_task(call, RunNow(task_id))


async def _check_deletion(call: Call, task_id: str) -> None:
    """Without the role `operate`, refuse to delete a task that a resume or a workflow may need."""
    caller = current_caller()
    if caller is None or caller.has_everywhere(Role.OPERATE):
        return
    task = (await call.service.read(GetTask(task_id), queries.FRESH)).value
    if task is None:
        raise unknown_task(task_id)
    is_alone = not (task.spec.has_steps or task.spec.is_child)
    if not (is_alone and task.status in (TaskStatus.COMPLETED, TaskStatus.CANCELLED)):
        caller.acting_as(OPERATE).check_queue(task.queue)


async def move_task(call: Call, command: Command[Accepted | Refused]) -> Reply[types.MovedTask]:
    """Commit a command that changes the status of a task, and respond with the task."""
    committed = await call.service.propose(command)
    accepted = committed.reply
    if accepted.is_duplicate:  # Then the action has left no record, and the request only reads.
        await call.service.record_read(recorded_reads.of_task(accepted.task_id))
    view = await call.service.task_after(committed.index, accepted.task_id)
    brief: types.BriefTask = {"id": accepted.task_id, "status": accepted.status.value}
    return Reply(brief if view is None else serialize_task(view), 202, write_headers(committed))


async def _task_when_ended(
    call: Call, task_id: str, wait_seconds: float, reading: Reading
) -> QueryResult[TaskView | None]:
    if wait_seconds == 0:
        return await call.service.read(GetTask(task_id), reading)
    until = asyncio.get_running_loop().time() + wait_seconds
    with call.service.notifier.task_ending(task_id) as wakeup:
        first = await call.service.read(GetStatus(task_id), reading)  # It loads no payloads.
        if first.value is not None and not first.value.status.is_final:
            async with call.service.while_visible(
                GetStatus(task_id, skips_archive=True), unknown_task(task_id)
            ):
                await wakeup.wait(until)
        # The first read was as fresh as requested, and this one is at least as new.
        since = Reading(Consistency.STALE, max(first.index, wakeup.index))
        return await call.service.read(GetTask(task_id), since)


def _serialize_events(view: TaskTimeline, cluster_prefix: str) -> list[types.TaskEvent]:
    """A task's events, as `/events` sends them."""
    return [
        {
            "position": None if position is None else format_position(position, cluster_prefix),
            "index": entry.index,
            "term": entry.term,
            "time": entry.time_ms,
            "date": timestamps.format_ms(date_ms),
            "kind": entry.kind,
            "status": entry.status.value,
            "worker_id": entry.worker_id,
            "lease_token": entry.lease_token,
            "attempt": entry.attempt,
            "error": entry.error,
            "by": actor,
        }
        for entry, position, date_ms, actor in zip(
            view.entries, view.positions, view.dates_ms, view.actors, strict=True
        )
    ]


async def _received_by(service: Service, task_id: str, index: int) -> str | None:
    """The node that got the request; None if this node no longer has the log entry."""
    try:
        entries = await run_on_thread(service.replica.entries(index, limit=1).views)
    except EntriesGone:
        return None
    for command in (command for entry in entries for command in entry.commands):
        if any(task["id"] == task_id for task in command.get("tasks", ())):
            origin: str = command["origin"]
            return origin.partition("/")[0]
    return None


async def _commit_details(
    service: Service, index: int, term: int
) -> tuple[str | None, float | None]:
    """The leader that appended the entry, and how long a majority took to store it."""
    replica = service.replica
    seconds = replica.commit_seconds(index)
    if seconds is not None:
        return replica.node_id, round(seconds, 5)
    committed = await service.member_views.committed(index)
    if committed is not None:
        return committed
    status = replica.status()
    return (status.leader if status.term == term else None), None


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    counts = service.replica.machine.answer(GetCounts())
    by_status = {status.value: count for status, count in counts.by_status}
    return [
        metrics.gauges("tasks", "Tasks by status.", "status", by_status),
        metrics.counter(
            "tasks_submitted",
            "Tasks submitted since the cluster was created.",
            counts.submitted_ever,
        ),
        metrics.counter(
            "tasks_completed",
            "Tasks completed since the cluster was created.",
            counts.completed_ever,
        ),
        *_key_metrics(service.replica.machine.state.of(Keys)),
        *_archive_metrics(service.replica.machine.state.of(Archive)),
    ]


def _archive_metrics(archive: Archive) -> Iterator[Metric]:
    def by_kind(name: str, description: str, tasks: int, keys: int) -> Metric:
        return metrics.gauges(name, description, "kind", {"tasks": tasks, "keys": keys})

    description = "Ended `tasks` and idempotency `keys` in the archive."
    yield by_kind("archive_records", description, archive.tasks, archive.keys)
    description = "The archive's part of stored_bytes."
    yield by_kind("archive_bytes", description, archive.task_bytes, archive.key_bytes)
    description = "The archive's part of state_bytes."
    yield by_kind("archive_memory_bytes", description, archive.task_memory, archive.key_memory)


def _key_metrics(keys: Keys) -> Iterator[Metric]:
    yield metrics.gauge("idempotency_keys", "Idempotency keys in memory.", len(keys))
    yield metrics.gauge("idempotency_keys_max", "Limit for idempotency keys in memory.", KEYS_MAX)
    yield metrics.gauge(
        "idempotency_key_bytes",
        "The part of state_bytes that idempotency keys take.",
        len(keys) * KEY_BYTES,
    )
    yield metrics.gauge(
        "idempotency_key_retention_seconds",
        "How long an idempotency key is remembered.",
        keys.retention_ms / 1000,
    )
