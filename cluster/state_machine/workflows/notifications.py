"""Notifications: the task that `notify` submits, in the log entry in which another task ends."""

from __future__ import annotations

from typing import Any, Final

from quorate.base.values import payloads
from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    NO_EXTRAS,
    Extras,
    NewTask,
    Notify,
    TaskSpec,
)
from quorate.base.values.payloads import Payload
from quorate.base.values.rule_versions import ERASING_FROM, NOTIFIED_UNSET_FROM
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, tenant_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import adding, origins
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.steps import steps

RESULT_BYTES_MAX: Final = 64 << 10  # Of a larger result, only the size is given.
ERROR_CHARACTERS_MAX: Final = 16 << 10

# The type's own `notify` does not apply, or notifications could cause each other for ever.
_LEFT_OUT: Final = sum(LEFT_OUT_BITS.values()) - LEFT_OUT_BITS["notify"]
_DAY_MS: Final = 86_400_000


def submit(state: State, task: Task, notify: Notify) -> None:
    """Submit the notification for a task that has just ended. Only an operator can refuse it."""
    is_erased = origins.is_being_erased(state, task)
    refused = origins.BEING_ERASED if is_erased else state.of(Maintenance).refuse_type(notify.type)
    if refused:
        state.emit_event("notification_refused", task, detail=refused.detail)
        return
    run, extras = transitions.run_of(state, task), task.extras or NO_EXTRAS
    meta = extras.meta or task.spec.meta
    fields: dict[str, Any] = {
        "id": task.id,
        "type": task.spec.type,
        "queue": task.spec.queue,
        "status": task.status.value,
        "error": run.error and run.error[:ERROR_CHARACTERS_MAX],
        "meta": dict(meta),
        "finished_at": _timestamp(calendar.date_ms(state, state.now.wall_ms)),
    }
    meta_bytes = sum([len(name.encode()) + len(value.encode()) for name, value in meta])
    if notification_space.leaves_out_meta(state, task, meta_bytes):
        fields |= {"meta": {}, "meta_bytes": meta_bytes}
    payload, content_type = _payload(state, fields, run)
    spec = TaskSpec(
        notify.type,
        content_type,
        queue=notify.queue or DEFAULT_QUEUE,
        left_out=_LEFT_OUT - (LEFT_OUT_BITS["queue"] if notify.queue else 0),
    )
    tenant = tenant_of(task) if state.machine_version >= ERASING_FROM else None
    new_extras = Extras(traceparent=extras.traceparent, origin=task.id, origin_tenant=tenant)
    new = NewTask(adding.unused_id(state, task), b"", spec, extras=new_extras)
    (new,) = state.of(OptionsByType).apply((new,))
    notification = adding.add_with_payload(state, new, payload)
    notification_space.note_submitted(state, notification)
    steps.spend(state, 3 * steps.STEPS_A_UNIT)  # Three units of the entry's work budget.


def _payload(state: State, fields: dict[str, Any], run: TaskRun) -> tuple[Payload, str]:
    """The data of a notification, and its content type. It shares a stored result."""
    size = payloads.size_of(run.result)
    names_unset = state.machine_version >= NOTIFIED_UNSET_FROM
    unset = payloads.unset_of(run.result_content_type) if names_unset else ""
    if size + len(unset) > RESULT_BYTES_MAX or payloads.is_large(run.result):
        content, content_type = payloads.of_fields({**fields, "result_bytes": size})
        return state.store(content), content_type
    if unset:
        fields = {**fields, "result_unset": unset}
    before, after, content_type = payloads.around(
        fields, "result", run.result, payloads.format_of(run.result_content_type)
    )
    return payloads.joined(before, run.result, after, state.store), content_type


def _timestamp(unix_ms: int) -> str:
    """The time in RFC 3339, like all times of the API. The state machine has no `datetime`."""
    days, ms = divmod(unix_ms, _DAY_MS)
    # Count from March 1 of the year 0, so that each year ends with its leap day. That date is
    # 719,468 days before 1970. 400 years have 146,097 days, and 4 years have 1,461. From March on,
    # 5 months have 153.
    centuries, rest = divmod(4 * (days + 719_468) + 3, 146_097)
    years, rest = divmod(rest | 3, 1_461)
    months, rest = divmod(5 * (rest // 4) + 2, 153)
    year, month = divmod((100 * centuries + years) * 12 + months + 2, 12)
    clock = f"{ms // 3_600_000:02}:{ms // 60_000 % 60:02}:{ms // 1_000 % 60:02}.{ms % 1_000:03}"
    return f"{year:04}-{month + 1:02}-{rest // 5 + 1:02}T{clock}Z"
