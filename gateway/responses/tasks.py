"""A task as clients get it.

The command line imports this module, so it must not import the server.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, cast

import msgspec

from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.read_only.searches.queries import TaskView
from quorate.gateway.access.harmless import HIDDEN
from quorate.gateway.access.permits import current_caller, may_name
from quorate.gateway.access.redaction import readable_queues
from quorate.gateway.responses.options import omitted_retries, returned_options
from quorate.gateway.schema.response_sizes import OVERHEAD_BYTES_MAX, fitting_count, stored_bytes
from quorate.gateway.schema.responses import add_unset, leave_out, stored
from quorate.protocol import types
from quorate.protocol.wire import timestamps, trace_context
from quorate.protocol.wire.encoding import Format, Stored, decode_stored, pack

GONE: Final = "gone"  # The status of a task that was removed.


class _Checkpointed(msgspec.Struct, forbid_unknown_fields=True):
    """The form of `progress` in which workers send a checkpoint. Its values are not decoded."""

    checkpoint: msgspec.Raw
    progress: msgspec.Raw = msgspec.Raw()


_CHECKPOINT_READERS: Mapping[str, Callable[[bytes], _Checkpointed]] = {
    Format.JSON: msgspec.json.Decoder(_Checkpointed).decode,
    Format.MSGPACK: msgspec.msgpack.Decoder(_Checkpointed).decode,
}


def serialize_task(view: TaskView) -> types.Task:
    """A task as clients get it. Fields that do not apply are null, unless they are optional."""
    parent, state = _trace_of(view.traceparent)
    progress = stored(view.progress, view.progress_content_type)
    last_progress, checkpoint = (None, None) if progress is None else split_progress(progress)
    counts = None if view.warnings and not _has_steps(view) else view.step_counts
    task: types.Task = {
        "id": view.id,
        "type": view.type,
        "data": stored(view.payload, view.content_type),
        "status": view.status.value,
        "attempts": view.attempts,
        "deliveries": view.deliveries,
        **cast("types.ReturnedOptions", returned_options(view)),
        "traceparent": parent,
        "tracestate": state,
        "submitted_by": view.submitted_by,
        "created_at": timestamps.format_ms(view.created_at_ms),
        "run_at": timestamps.format_ms(view.run_at_ms),
        "started_at": timestamps.format_ms(view.started_at_ms),
        "finished_at": timestamps.format_ms(view.finished_at_ms),
        "retry_at": timestamps.format_ms(view.retry_at_ms),
        "worker_id": view.worker_id,
        "code_version": view.code_version,
        "lease_token": view.lease_token,
        "progress": progress,
        "last_progress": last_progress,
        "checkpoint": checkpoint,
        "result": stored(view.result, view.result_content_type),
        "error": view.error,
        "exceptions": [_exception(*raised) for raised in view.exceptions],
        "cancel_requested": view.cancel_requested,
        "waiting_for": view.waiting_for,
        "waiting_detail": view.waiting_detail,
        "schedule": view.schedule,
        "parent": None if view.extras is None else view.extras.parent,
        "step_counts": None if counts is None else {name.value: count for name, count in counts},
        "blocked_on": list(view.blocked_on),
        "warnings": list(view.warnings),
        **_optional_fields(view),
    }
    add_unset(task, view.result_content_type)
    if view.payload_bytes:
        leave_out(task, "data", view.payload_bytes)
    if view.result_bytes:
        leave_out(task, "result", view.result_bytes)
    return task


def serialize_like(new: NewTask, other: TaskView, other_task: types.Task) -> types.Task:
    """Serialize *new* quickly, by copying the response for a task with the same `likeness`."""
    task = other_task.copy()
    task["id"], task["data"] = new.id, Stored(new.payload, other.content_type)
    if new.extras != other.extras:
        extras = new.extras or NO_EXTRAS
        options: Any = returned_options(NewTask(new.id, b"", other.spec, extras=extras))
        task.update(options)
        task["traceparent"], task["tracestate"] = _trace_of(extras.traceparent)
        task["submitted_by"] = extras.submitted_by
    return task


def _has_steps(view: TaskView) -> bool:
    """Warnings are stored with the steps, but must not make a task look like a workflow."""
    return view.spec.has_steps or any(count for _, count in view.step_counts or ())


def _trace_of(stored: str | None) -> tuple[str | None, str | None]:
    return trace_context.parts(stored) if stored else (None, None)


def _optional_fields(view: TaskView) -> types.OptionalTaskFields:
    fields: types.OptionalTaskFields = {}
    if view.spec.argument is not None:
        fields["argument"] = view.spec.argument
    if view.spec.has_steps:
        fields["replay"] = view.spec.replay
    if view.status.is_final and (omitted := omitted_retries(view.spec)):
        fields["omitted"] = omitted
    if view.next_task is not None:
        fields["next_task_id"] = view.next_task
    if view.blocked_until_ms is not None:
        fields["blocked_until"] = timestamps.format_ms(view.blocked_until_ms)
    if view.pause is not None and may_name(view.pause.queue):
        pause = view.pause
        fields["paused"] = {
            "task_id": pause.task_id,
            "workflow_id": pause.workflow_id,
            "step": pause.step,
            "error": pause.error[:EVENT_ERROR_MAX],
        }
        # A monitor may be allowed to read this task, but not its paused descendant.
        if (readable := readable_queues()) and not matches(readable, pause.queue):
            fields["paused"].update({"step": HIDDEN, "error": HIDDEN})
    if view.children:
        fields["children"] = view.children
        fields["child_counts"] = {name.value: count for name, count in view.child_counts}
    if view.has_lost_bodies:
        fields["body_unavailable"] = True
    if view.extras is not None and view.extras.origin_tenant and view.status.is_final:
        caller = current_caller()
        if caller is None or not caller.is_limited:  # It may come from a hidden queue.
            fields["origin_tenant"] = view.extras.origin_tenant
    return fields


def tasks_fitting(tasks: Sequence[TaskView], bytes_max: int) -> int:
    """Count how many *tasks*, taken in order, fit into *bytes_max*. One task always fits."""
    return fitting_count(map(_task_bytes_max, tasks), bytes_max)


def split_progress(report: Stored) -> tuple[Stored | None, Stored | None]:
    """The handler's progress and its checkpoint."""
    try:
        both = _CHECKPOINT_READERS[report.content_type](report.payload)
    except (KeyError, msgspec.DecodeError):
        return report, None
    progress = stored(bytes(both.progress) or None, report.content_type)
    return progress, Stored(bytes(both.checkpoint), report.content_type)


def _exception(
    attempt: int, lease_token: int, description: bytes, code_version: str | None
) -> types.AttemptException:
    return {
        "attempt": attempt,
        "lease_token": lease_token,
        "code_version": code_version,
        **described_exception(description),
    }


def described_exception(description: bytes) -> types.DescribedException:
    """A stored exception. Fields that its worker omitted are null or empty."""
    described: Any = decode_stored(description, Format.MSGPACK)
    return {
        "type": described.get("type"),
        "traceback": described.get("traceback"),
        "attributes": Stored(pack(described.get("attributes", {})), Format.MSGPACK),
    }


def _task_bytes_max(task: TaskView) -> int:
    exceptions = [description for _, _, description, _ in task.exceptions]
    # The progress is shown twice: whole, and in its two parts.
    stored = (task.payload, task.progress, task.progress, task.result, *exceptions)
    return (
        OVERHEAD_BYTES_MAX
        + len(pack((task.spec, task.extras, task.error, task.waiting_detail, task.blocked_on)))
        + (len(pack(task.warnings)) if task.warnings else 0)
        + (len(pack(task.pause)) if task.pause else 0)
        + sum(map(stored_bytes, stored))
        + len(task.result_content_type or "")
    )
