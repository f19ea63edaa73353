"""`/tasks/{id}/steps`, `/suspend`, `/restart`, `/signals` and `/wake`: the routes of workflows."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import cast

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.rule_versions import SIXTH_REPLAY_FROM
from quorate.base.values.step_values import (
    FOURTH_REPLAY,
    SIGNAL_PREFIX,
    SIXTH_REPLAY,
    STEPS_MAX,
    StepCursor,
    StepPage,
)
from quorate.cluster.state_machine.model import FINAL
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Wake
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Signal, Suspend
from quorate.cluster.state_machine.workflows.queries import GetSteps
from quorate.cluster.state_machine.workflows.steps import signal_reads
from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.access.redaction import hides_content
from quorate.gateway.access.roles import ADMIN, MONITOR, OPERATE, SUBMIT, WORK
from quorate.gateway.resources import attempts, polls
from quorate.gateway.resources.attempts import LEASE_PROBLEMS, LEASE_TOKEN, SIGNALS_READ
from quorate.gateway.resources.new_steps import (
    ADDING,
    KNOWN_CURSOR,
    REPLAY,
    AddStepsFactory,
)
from quorate.gateway.resources.polls import Poll
from quorate.gateway.resources.tasks import TASK_ID, move_task
from quorate.gateway.responses.steps import (
    CURSOR,
    check_step_name,
    cursor_of,
    serialize_page,
)
from quorate.gateway.responses.tasks import split_progress
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource, fields_of, path_name
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import after_step, or_404, read_headers, write_headers
from quorate.gateway.schema.queries import FRESH, STALE
from quorate.gateway.schema.responses import Reply, stored
from quorate.gateway.submitting.submissions import bounded
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.signal_fields import (
    SIGNAL_NAME,
    check_signal_id,
    check_signal_name,
)
from quorate.protocol.wire.encoding import Format, decode_stored, encode
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)

# Reading and adding steps.

AFTER = polls.cursor_field(
    CURSOR, "The `next` value of the previous response. Without it, all steps are read."
)


@resource.get(
    "/{id}/steps",
    roles=MONITOR + SUBMIT + WORK,
    scope=OWN_QUEUES,
    query=polls.query_with(AFTER),
    problems=["task_unknown"],
)
async def get_steps(call: Call, task_id: str, poll: Poll) -> Reply[types.StepPage]:
    """Get the steps that were added or ended after a cursor, or wait for a change.

    A change of the task's status or progress ends the wait too.
    """
    query = GetSteps(task_id, cursor_of(poll.cursor))
    first: StepPage | None = None  # The page of the first read, to which later ones are compared.

    def is_changed(page: StepPage) -> bool:
        nonlocal first
        first = first or page
        is_reset = page.after != query.after  # The cursor is outdated: steps were discarded.
        return bool(page.steps) or is_reset or page.status in FINAL or page != first

    result = await polls.read_change(call.service, task_id, query, poll, is_changed)
    headers = read_headers(result, poll.reading)
    page = serialize_page(or_404(result.value, "task", task_id, headers))
    if call.service.shared.monitor_steps and hides_content():
        view = (await call.service.read(GetTask(task_id), STALE)).value
        page["type"] = or_404(view, "task", task_id, headers).type  # Redaction depends on the type.
    return Reply(page, headers=headers)


@resource.route(
    "POST",
    "/{id}/steps",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=ADDING,
    problems=[*LEASE_PROBLEMS, "cluster_full", "upload_unknown", "not_encrypted"],
)
async def add_steps(call: Call, task_id: str, factory: AddStepsFactory) -> Reply[types.StepPage]:
    """Add up to 1,000 steps to a running task. A child also needs the role `submit`."""
    command = factory(task_id)
    await check_replay(call, command.replay)
    if command.tasks and (caller := renewed_caller()) is not None:
        caller.check_roles(SUBMIT)
    committed = await call.service.propose(command)
    return await page_after_adding(command, committed.index, call)


async def page_after_adding(command: AddSteps, index: int, call: Call) -> Reply[types.StepPage]:
    """The response to a *command* that was committed at *index*."""
    task_id = command.task_id
    query = GetSteps(task_id, cast("StepCursor | None", command.cursor))
    with after_step("the steps were added"):
        result = await call.service.read_after(query, index)
    headers = read_headers(result)
    return Reply(serialize_page(or_404(result.value, "task", task_id, headers)), 200, headers)


# Ending a run.

UNTIL_NAMES_MAX = 2 * STEPS_MAX
_SIGNAL_STEP = re.compile(rf"{SIGNAL_PREFIX}{SIGNAL_NAME}#[1-9][0-9]*")


def _read_awaited(value: object) -> str:
    """Validate the name of an awaited step. A malformed name of a signal would wait forever."""
    name = check_step_name.read(value)
    if name.startswith(SIGNAL_PREFIX) and not _SIGNAL_STEP.fullmatch(name):
        raise field_types.refused(
            f"must be like signal:approved#1, not {field_types.format_value(name)}"
        )
    return name


def _check_until() -> Check[tuple[tuple[str, ...], ...]]:
    name = Check(_read_awaited, check_step_name.schema)
    names = field_types.list_of(name, items_max=UNTIL_NAMES_MAX)
    lists = field_types.list_of(names, items_min=1, items_max=UNTIL_NAMES_MAX)

    def read(value: object) -> tuple[tuple[str, ...], ...]:
        until = lists(value)
        count = sum(map(len, until))
        if count > UNTIL_NAMES_MAX:
            raise field_types.refused(f"has {count:,} names, the limit is {UNTIL_NAMES_MAX:,}")
        return until

    return Check(read, lists.schema)


UNTIL = Field(
    "until",
    _check_until(),
    f"Lists of step names, {UNTIL_NAMES_MAX:,} names in all. The task runs again when all steps of "
    "one list have ended. Only the steps of signals need not exist yet.",
    is_required=True,
)
KEPT_CURSOR = Field(
    KNOWN_CURSOR.name,
    KNOWN_CURSOR.check,
    "The cursor up to which this worker keeps the steps. Its next leases of the task omit them.",
)
SEEN = Field(
    "seen",
    field_types.integer(0, (1 << 63) - 1),
    "The last position that the handler has reacted to. Pages repeat it, so that a replay knows "
    "which of its lines were logged before.",
)
CHECKPOINT = Field("checkpoint", field_types.anything, "For the next run; 1 MiB at most.")
SUSPENSION = Shape("Suspension", LEASE_TOKEN, UNTIL, KEPT_CURSOR, REPLAY, SEEN, SIGNALS_READ)
RESTART = Shape("Restart", LEASE_TOKEN, CHECKPOINT, SIGNALS_READ)


async def check_replay(call: Call, replay: int) -> None:
    """Refuse a version of replays that the cluster's rules do not have yet."""
    if replay >= SIXTH_REPLAY:
        await call.service.check_rules(SIXTH_REPLAY_FROM, f"replay {replay}")


def _restart_of(body: Body) -> tuple[FieldValues, Format]:
    return problems.parse(RESTART, body.value), body.format


def _with_progress(checkpoint: object, page: StepPage | None, body_format: Format) -> bytes | None:
    """The checkpoint together with the progress so far, or alone if both are too large."""
    alone = None if checkpoint is None else encode({CHECKPOINT.name: checkpoint}, body_format)
    report = None if page is None else stored(page.progress, page.progress_content_type)
    progress = None if report is None else split_progress(report)[0]
    if progress is not None:
        value = decode_stored(progress.payload, progress.content_type)
        both = encode({"progress": value, CHECKPOINT.name: checkpoint}, body_format)
        if len(both) <= PAYLOAD_BYTES_MAX:
            return both
    return alone and bounded(alone, CHECKPOINT.name)


@resource.route(
    "POST",
    "/{id}/suspend",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(SUSPENSION),
    problems=LEASE_PROBLEMS,
)
async def suspend(call: Call, task_id: str, body: FieldValues) -> Reply[types.Settled]:
    """End a run, and block the task until some of its steps have ended. This uses no attempt."""
    cursor, replay, seen = cursor_of(body[KEPT_CURSOR]), body[REPLAY], body.get(SEEN, None)
    await check_replay(call, replay)
    command = Suspend(task_id, body[LEASE_TOKEN], body[UNTIL], cursor, replay=replay, seen=seen)
    if body[SIGNALS_READ] and replay >= FOURTH_REPLAY:  # Older rules have no such field.
        # One name too many is enough to tell the state that it cannot keep them all.
        read = tuple(body[SIGNALS_READ].items())[-signal_reads.NAMES_MAX - 1 :]
        command = replace(command, read=read)
    return attempts.settled_reply(await call.service.propose(command))


@resource.route(
    "POST",
    "/{id}/restart",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(RESTART, _restart_of),
    problems=[*LEASE_PROBLEMS, "cluster_full"],
)
async def restart(
    call: Call, task_id: str, request: tuple[FieldValues, Format]
) -> Reply[types.Settled]:
    """End a run, and queue the task with no steps but its dependencies and unread signals."""
    fields, body_format = request
    page = (await call.service.read(GetSteps(task_id, limit=0), FRESH)).value
    progress = _with_progress(fields[CHECKPOINT], page, body_format)
    read = tuple(fields[SIGNALS_READ].items())
    command = Restart(task_id, fields[LEASE_TOKEN], progress, str(body_format), read)
    return attempts.settled_reply(await call.service.propose(command))


# Signals.

DATA = Field("data", field_types.anything, "Any value; null if omitted; 1 MiB at most.")
SIGNAL_ID = Field(
    "id",
    check_signal_id,
    "Any text. A signal with the name and id of one of the newest 1,000 is not stored again.",
)
IN_MAINTENANCE = Field(
    "in_maintenance",
    field_types.boolean,
    "`true`: store it in maintenance mode too, where it wins over an overdue timeout. This is for "
    "a signal that a restore has lost, and needs the role `admin`.",
    default=False,
)
SIGNAL = Shape("Signal", DATA, SIGNAL_ID, IN_MAINTENANCE)

_Signal = tuple[bytes, str, str | None, bool]  # The data, its format, `id` and `in_maintenance`.


def _signal_of(body: Body) -> _Signal:
    fields = problems.parse(SIGNAL, body.value)
    payload = bounded(encode(fields[DATA], body.format), DATA.name)
    return payload, str(body.format), fields.get(SIGNAL_ID, None), fields[IN_MAINTENANCE]


# Over `/connect`, path and body share one map, in which `id` is the signal's.
@resource.route(
    "POST",
    "/{task_id}/signals/{name}",
    roles=SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    inner_key=path_name(check_signal_name),
    body=BodyParser(SIGNAL, _signal_of, payload_field=DATA.name),
    statuses=[201, 200],
    problems=[
        "task_unknown",
        "task_ended",
        "signal_discarded",
        "steps_full",
        "cluster_full",
        "in_maintenance",
    ],
)
async def signal(call: Call, task_id: str, name: str, sent: _Signal) -> Reply[types.Signalled]:
    """Send a signal to an unfinished task, or to a failed one, which reads it after a resume."""
    payload, content_type, signal_id, in_maintenance = sent
    command = Signal(task_id, name, payload, content_type, signal_id, in_maintenance=in_maintenance)
    if in_maintenance and (caller := renewed_caller()) is not None:
        caller.check_roles(ADMIN)
    committed = await call.service.propose(command)
    step, headers = committed.reply.step, write_headers(committed)
    if committed.reply.is_duplicate:
        return Reply({"step": step, "duplicate": True}, 200, headers)
    return Reply({"step": step}, 201, headers)


# Waking.


@resource.route(
    "POST",
    "/{id}/wake",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    statuses=[202],
    problems=["task_unknown", "task_ended"],
)
async def wake(call: Call, task_id: str) -> Reply[types.MovedTask]:
    """Let a blocked workflow replay, so that changed code can wait for something else.

    Any other unfinished task, and one that waits for its dependencies, stays as it is.
    """
    return await move_task(call, Wake(task_id))
