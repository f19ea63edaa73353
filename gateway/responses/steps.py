"""Steps as clients and workers get them, with their cursors and the rules for their names."""

from __future__ import annotations

from typing import cast

from quorate.base.values.step_values import StepCursor, StepPage, StepView
from quorate.gateway.responses.tasks import described_exception
from quorate.gateway.schema.response_sizes import stored_bytes, text_bytes_max
from quorate.gateway.schema.responses import add_unset, leave_out, stored
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.wire import timestamps

CURSOR = "s[0-9a-f]{1,15}-[0-9a-f]{1,15}"
_AROUND_STEP_BYTES = 510  # An upper bound on a step's field names, id, numbers and times.

check_step_name = field_types.text(characters_max=255)


def cursor_of(text: str | None) -> StepCursor | None:
    """Read a cursor that matches `CURSOR`."""
    if text is None:
        return None
    epoch, _, change = text[1:].partition("-")
    return StepCursor(int(epoch, 16), int(change, 16))


def serialize_page(page: StepPage) -> types.StepPage:
    response: types.StepPage = {
        "steps": [serialize_step(step) for step in page.steps],
        "status": cast("types.TaskStatus", page.status),
        "progress": stored(page.progress, page.progress_content_type),
        "more": page.more,
        "next": _format_cursor(page.next),
        "after": None if page.after is None else _format_cursor(page.after),
        "restarts": page.restarts,
        "emitted": page.emitted,
        "discarded": dict(page.discarded),
    }
    if page.warnings:
        response["warnings"] = list(page.warnings)
    if page.seen is not None:
        response["seen"] = page.seen
    if page.resumable:
        response["resumable"] = dict(page.resumable)
    if page.unread:
        response["unread"] = list(page.unread)
    if page.read:
        response["read"] = dict(page.read)
    if page.has_lost_worker:
        response["worker_lost"] = True
    if page.lacks_space:
        response["cluster_full"] = True
    return response


def page_bytes_max(page: StepPage) -> int:
    """Estimate the size of *page* in a response, as `response_sizes.py` describes."""
    size = stored_bytes(page.progress) + sum(text_bytes_max(name) for name, _ in page.discarded)
    size += sum(map(text_bytes_max, page.warnings)) + 8 * len(page.unread)
    size += sum(text_bytes_max(name) + text_bytes_max(inputs) for name, inputs in page.resumable)
    size += sum(text_bytes_max(name) + 8 for name, _ in page.read)
    for step in page.steps:
        texts = f"{step.name}{step.error or ''}{step.code_version or ''}{step.inputs or ''}"
        texts += str(step.limits or "")
        size += _AROUND_STEP_BYTES + text_bytes_max(texts)
        size += len(step.result or step.exception or b"") + len(step.content_type or "")
    return size


def _format_cursor(cursor: StepCursor) -> str:
    return f"s{cursor.epoch:x}-{cursor.change:x}"


def serialize_step(step: StepView) -> types.Step:
    response: types.Step = {
        "name": step.name,
        "kind": step.kind.value,
        "status": step.status.value,
        "added": step.added,
        "position": step.position,
        "result": stored(step.result, step.content_type),
        "error": step.error,
        "exception": None if step.exception is None else described_exception(step.exception),
        "task_id": step.task_id,
        "until": timestamps.format_ms(step.until_ms),
        "created_at": timestamps.format_ms(step.created_at_ms),
        "finished_at": timestamps.format_ms(step.finished_at_ms),
        "code_version": step.code_version,
    }
    add_unset(response, step.content_type)
    if step.result_bytes:
        leave_out(response, "result", step.result_bytes)
    if step.inputs:
        response["inputs"] = step.inputs
    if step.compensates:
        response["compensates"] = step.compensates
    if step.failed_attempts:
        response["failed_attempts"] = step.failed_attempts
    if step.pauses_after:
        response["pauses_after"] = step.pauses_after
    if step.is_paused:
        response["paused"] = True
    if step.limits:
        response["limits"] = dict(step.limits)
    if step.starts_in_ms is not None:
        response["starts_in"] = step.starts_in_ms / 1_000
    if step.is_message:
        response["message"] = True
    return response
