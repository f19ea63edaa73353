"""`/schedules`: tasks that the cluster submits at fixed times."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import NamedTuple, cast

from prometheus_client.core import Metric

from quorate.base.cron import without_wrapping
from quorate.base.schedule_times import check_cron, check_interval, moments, zone_of
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.owners.disowning import Kind
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
    ScheduleChanged,
)
from quorate.cluster.state_machine.schedules.queries import (
    CountSchedules,
    GetSchedule,
    ListSchedules,
    ScheduleView,
)
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Overlap
from quorate.cluster.state_machine.schedules.sizes import definition_bytes
from quorate.gateway import time_slices
from quorate.gateway.access.permits import caller_queues
from quorate.gateway.access.redaction import has_several_grants
from quorate.gateway.access.roles import MONITOR, OPERATE
from quorate.gateway.resources import owners
from quorate.gateway.responses.options import given_options
from quorate.gateway.responses.tasks import GONE
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import (
    EMPTY_BODY,
    LOCATION,
    OWN_QUEUES,
    PATH_NAME,
    Resource,
    fields_of,
)
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, succeeded, write_headers
from quorate.gateway.schema.queries import FRESH, READING, STALE, PageRequest, Reading
from quorate.gateway.schema.response_sizes import fitting_count
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.gateway.submitting import submissions
from quorate.gateway.submitting.routes import submitted_reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, number
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import SCHEDULED_TASK, SECONDS_MAX
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.encoding import Stored, decode_stored, is_same
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.offload import run_on_thread
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/schedules", key=PATH_NAME)
_post = partial(
    resource.route,
    "POST",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
)

PAGING = queries.paging_by_name("s")

# Requests.

EXPRESSIONS_MAX = 16
DUE_TIMES_MAX = 5  # How many of the next due times a response shows.
_EVERY_SECONDS_MIN = 1
_CRON_CHARACTERS_MAX = 255

_cron_text = field_types.text(characters_max=_CRON_CHARACTERS_MAX)
_cron_list = field_types.list_of(_cron_text, items_min=1, items_max=EXPRESSIONS_MAX)


def _read_cron(value: object) -> tuple[str, ...]:
    expressions = _cron_list(value) if isinstance(value, list) else (_cron_text(value),)
    return tuple(map(_as_stored, expressions))


def _as_stored(expression: str) -> str:
    """Check *expression*, and return it in a form that nodes of every version read alike."""
    try:
        check_cron(expression)
    except ValueError as error:
        raise field_types.refused(
            "must be a cron expression such as '0 9 * * mon-fri', with five fields, or six "
            f"with the seconds first, not {expression!r:.64}: {error}"
        ) from None
    stored = without_wrapping(expression)
    if len(stored) > _CRON_CHARACTERS_MAX:
        raise field_types.refused(
            f"has {len(stored)} characters once its ranges that wrap are split in two, "
            f"the limit is {_CRON_CHARACTERS_MAX}"
        )
    return stored


_zone_text = field_types.text(characters_max=255)


def _read_zone(value: object) -> str:
    try:
        return zone_of(_zone_text(value)).key
    except ValueError:
        raise field_types.refused(
            f"must be a time zone such as Europe/Berlin, not {field_types.format_value(value)}"
        ) from None


CRON = Field(
    "cron",
    Check(_read_cron, {"anyOf": [_cron_text.schema, _cron_list.schema]}),
    "A cron expression with five fields, or with six if the first is the seconds. A name such as "
    "`@hourly` and a list of expressions are also allowed.",
)
EVERY = Field(
    "every",
    field_types.thousandths(_EVERY_SECONDS_MIN, SECONDS_MAX),
    "Interval between runs in seconds, as an alternative to `cron`. Intervals are counted from "
    "`starts_at` or, without it, from the Unix epoch.",
)
TIMEZONE = Field(
    "timezone",
    Check(_read_zone, _zone_text.schema),
    "Time zone of `cron`, or of an `every` of whole days.",
    default="UTC",
)
TASK = Field("task", SCHEDULED_TASK.nested(), "The task to submit.", is_required=True)
OVERLAP = Field(
    "overlap",
    field_types.one_of({policy.value: policy for policy in Overlap}),
    "What to do if a task is due before the previous one has ended. `skip` omits the new task. "
    "`allow` runs both. `queue` holds one new task until the previous one ends. `replace` cancels "
    "the previous task and submits the new one.",
    default=Overlap.SKIP.value,
)
CATCH_UP = Field(
    "catch_up",
    field_types.one_of({policy.value: policy for policy in CatchUp}),
    "Which missed tasks to submit after an outage or a pause: the `latest`, `all` (the newest "
    "100), or `none`. If omitted: the latest after an outage, and none after a pause. With "
    "`all`, up to 100 runs also wait for an unfinished task, instead of being skipped.",
)
JITTER = Field(
    "jitter",
    field_types.thousandths(0, 86_400),
    "Each task is submitted at a random time, up to this many seconds after its due time.",
    default=0,
)
_check_date = field_types.or_null(field_types.instant)
STARTS_AT = Field("starts_at", _check_date, "No task is due before this time.")
ENDS_AT = Field("ends_at", _check_date, "No task is due after this time.")
DRY_RUN = Field(
    "dry_run", field_types.boolean, "Change nothing, and return what would change.", default=False
)
_IN_UTC = {"properties": {TIMEZONE.name: {"const": "UTC"}}}
_WHOLE_DAYS = {"properties": {EVERY.name: {"multipleOf": 86_400}}}
SCHEDULE = Shape(
    "ScheduleDefinition",
    CRON,
    EVERY,
    TIMEZONE,
    TASK,
    OVERLAP,
    CATCH_UP,
    JITTER,
    STARTS_AT,
    ENDS_AT,
    DRY_RUN,
    owners.OWNERS,
    owners.WORKER,
    rule={
        "oneOf": [{"required": [CRON.name]}, {"required": [EVERY.name]}],
        "dependentSchemas": {EVERY.name: {"anyOf": [_IN_UTC, _WHOLE_DAYS]}},
    },
)

NOTE = Field(
    "note",
    field_types.or_null(field_types.text(characters_max=1_024)),
    "Why the schedule is paused.",
)
PAUSE = Shape("SchedulePause", NOTE)
RUN_ID = Field(
    "id",
    field_types.uuid,
    "A UUID of your choice for the task; with it, the request can be repeated safely.",
)
RUN = Shape("ScheduleRun", RUN_ID)


class _Put(NamedTuple):
    """A request to create or replace a schedule. A dry run only reports what would change."""

    definition: Definition
    is_dry_run: bool
    owners: tuple[str, ...]
    worker_id: str | None


def _put_of(body: Body) -> _Put:
    """The schedule that a body describes, with defaults filled in.

    Raises:
        Problem: 422 naming each invalid field, or 413 if the task's data is too large.
    """
    fields = SCHEDULE.read(body.value)
    _check_timing(fields)
    problems.raise_errors(fields)
    service = body.call.service
    task = submissions.scheduled_task(
        fields[TASK], service.defaults, body.format, where=f"{TASK.name}."
    )
    timing = Timing(
        cron=fields.get(CRON, ()),
        every_ms=fields.get(EVERY, None),
        timezone=fields[TIMEZONE],
        starts_at_ms=fields.get(STARTS_AT, None),
        ends_at_ms=fields.get(ENDS_AT, None),
        counts_local_days=fields.has(EVERY) and fields[TIMEZONE] != "UTC",
    )
    definition = Definition(
        timing,
        task.payload,
        task.spec._replace(schedule=body.call.path["name"]),
        task.extras,
        fields[OVERLAP],
        fields.get(CATCH_UP, CatchUp.LATEST),
        fields[JITTER],
        fields[CATCH_UP] is CatchUp.LATEST,
    )
    return _Put(definition, fields[DRY_RUN], fields[owners.OWNERS], fields[owners.WORKER])


def _check_timing(fields: FieldValues) -> None:
    if fields.has_errors:
        return
    if fields.has(CRON) == fields.has(EVERY):
        fields.refuse("", "give either cron or every")
    elif fields.has(EVERY):
        try:
            check_interval(fields[EVERY], fields[TIMEZONE])
        except ValueError as error:
            fields.refuse(TIMEZONE.name, str(error))
    starts_at_ms, ends_at_ms = fields.get(STARTS_AT, None), fields.get(ENDS_AT, None)
    if starts_at_ms is not None and ends_at_ms is not None and ends_at_ms < starts_at_ms:
        fields.refuse(ENDS_AT.name, "must not be before starts_at")


# Routes.


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=PAGING.query)
async def list_schedules(call: Call, page: PageRequest[str]) -> Reply[types.SchedulePage]:
    """List the schedules."""
    result = await call.service.read(ListSchedules(page.limit, page.cursor), page.reading)
    count = fitting_count(
        definition_bytes(view.definition) + owners.bytes_max(view.owners)
        for view in result.value.schedules
    )
    if count < len(result.value.schedules):
        result = await call.service.read(ListSchedules(count, page.cursor), page.reading)
    schedules = await _serialize_all(result.value.schedules)
    cursor = PAGING.format_cursor(result.value.next)
    return Reply(
        {"schedules": schedules, "count": len(schedules), "next": cursor},
        headers=read_headers(result, page.reading),
    )


@resource.get(
    "/{name}", roles=MONITOR, scope=OWN_QUEUES, query=READING, problems=["schedule_unknown"]
)
async def get_schedule(call: Call, name: str, reading: Reading) -> Reply[types.Schedule]:
    """Get a schedule."""
    result = await call.service.read(GetSchedule(name), reading)
    headers = read_headers(result, reading)
    return Reply(await _serialize(or_404(result.value, "schedule", name, headers)), headers=headers)


@resource.route(
    "PUT",
    "/{name}",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    # Checking the cron expressions takes milliseconds, and one message may bring a hundred bodies.
    body=BodyParser(SCHEDULE, _put_of, is_slow=True, uses_rules=True),
    statuses=[200, 201],
    problems=[
        "id_conflict",
        "schedules_full",
        "cluster_full",
        "not_encrypted",
        *owners.PROBLEMS,
    ],
)
async def put_schedule(call: Call, name: str, put: _Put) -> Reply[types.ChangedSchedule]:
    """Create or replace a schedule. Repeating the request changes nothing."""
    service = call.service
    await service.check_options([put.definition])
    command = PutSchedule(name, put.definition, owners=put.owners, worker_id=put.worker_id)
    command = cast("PutSchedule", await service.allowed(command))
    is_exact = put.is_dry_run or put.definition.timing.counts_local_days
    old = (await service.read(GetSchedule(name), FRESH if is_exact else STALE)).value
    if old is not None:
        command = _with_stored_times(_in_stored_encoding(command, old), old)
    if put.is_dry_run:
        is_unchanged = old is not None and old.definition == command.definition
        return Reply(_change(is_new=old is None, is_unchanged=is_unchanged))
    committed = await service.propose(command)
    is_new = committed.reply.is_new
    change = _change(is_new=is_new, is_unchanged=committed.reply.is_duplicate)
    view = (await service.read_after(GetSchedule(name), committed.index)).value
    # The schedule was stored, even if another request has already deleted it.
    schedule = await _serialize(view or _empty_view(command))
    response: types.ScheduleWithChange = {**schedule, **change}
    return Reply(response, 201 if is_new else 200, write_headers(committed))


@resource.route(
    "DELETE",
    "/{name}",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    problems=["schedule_unknown"],
)
async def delete_schedule(call: Call, name: str) -> Reply[types.Success]:
    """Delete a schedule. Tasks that the schedule has already submitted are kept."""
    return succeeded(await call.service.propose(DeleteSchedule(name)))


@_post("/{name}/pause", body=fields_of(PAUSE), problems=["schedule_unknown"])
async def pause_schedule(call: Call, name: str, body: FieldValues) -> Reply[types.Schedule]:
    """Pause a schedule: it submits no tasks."""
    return await _commit_change(call, PauseSchedule(name, body.get(NOTE, None)))


@_post("/{name}/resume", body=EMPTY_BODY, problems=["schedule_unknown"])
async def resume_schedule(call: Call, name: str) -> Reply[types.Schedule]:
    """Resume a paused schedule."""
    return await _commit_change(call, ResumeSchedule(name))


@resource.route(
    "POST",
    "/{name}/run",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=fields_of(RUN),
    statuses=[201, 200],
    problems=[
        "schedule_unknown",
        "id_conflict",
        "cluster_full",
        "queue_full",
        "in_maintenance",
        "type_refused",
        "tenant_erasing",
        "not_retryable",
    ],
    response_headers=LOCATION,
)
async def run_schedule(call: Call, name: str, body: FieldValues) -> Reply[types.SubmittedTask]:
    """Submit a task of a schedule now, even if the schedule is paused.

    If its last run is a dead letter, that run is resumed instead, and the reply has `resumed`.
    """
    command = RunSchedule(name, body.get(RUN_ID, "") or new_id(), visible=caller_queues())
    committed = await call.service.propose(command)
    reply = await submitted_reply(call, committed.reply, committed.index, write_headers(committed))
    if committed.reply.task_id != command.task_id:
        reply.value["resumed"] = True
    return reply


@_post("/{name}/disown", body=owners.DISOWNING, problems=["schedule_unknown", *owners.OF_WORKER])
async def disown_schedule(call: Call, name: str, body: FieldValues) -> Reply[types.Disowned]:
    """Remove owners from a schedule. If they were its last, the schedule is deleted."""
    return await owners.disown(call, Kind.SCHEDULE, name, body)


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    counts = service.replica.machine.answer(CountSchedules())
    by_status = {"active": counts.active, "paused": counts.paused, "ended": counts.ended}
    return [
        metrics.gauges(
            "schedules", "Schedules by status: active, paused or ended.", "status", by_status
        ),
        metrics.counters(
            "schedule_moments",
            "Number of scheduled runs, by outcome: submitted, missed (during an outage or a "
            "pause), or skipped (because an earlier task had not ended).",
            "outcome",
            {
                "submitted": counts.submitted_ever,
                "missed": counts.missed_ever,
                "skipped": counts.skipped_ever,
            },
        ),
    ]


async def _commit_change(
    call: Call, command: Command[ScheduleChanged | Refused]
) -> Reply[types.Schedule]:
    committed = await call.service.propose(command)
    name, headers = committed.reply.name, write_headers(committed)
    view = (await call.service.read_after(GetSchedule(name), committed.index)).value
    return Reply(await _serialize(or_404(view, "schedule", name, headers)), headers=headers)


def _change(*, is_new: bool, is_unchanged: bool) -> types.ScheduleChange:
    if is_new:
        return {"change": "created"}
    return {"change": "none" if is_unchanged else "updated"}


def _empty_view(command: PutSchedule) -> ScheduleView:
    """The schedule of *command*, without any past or future tasks."""
    return ScheduleView(
        name=command.name,
        definition=command.definition,
        queue=command.definition.spec.queue,
        is_paused=False,
        note=None,
        after_ms=0,
        occurrences=(),
        is_last_known=True,
        queued_ms=None,
        backlog=0,
        last=None,
        submitted=0,
        missed=0,
        skipped=0,
    )


def _in_stored_encoding(command: PutSchedule, existing: ScheduleView) -> PutSchedule:
    """Return *command*, with the stored schedule's payload if both decode to the same data.

    The state machine compares payloads as bytes. Without this step, the same data would look like a
    change when it is sent first as JSON and then as msgpack.
    """
    new, old = command.definition, existing.definition
    if new.payload == old.payload or not is_same(
        decode_stored(old.payload, old.spec.content_type),
        decode_stored(new.payload, new.spec.content_type),
    ):
        return command
    spec = new.spec._replace(content_type=old.spec.content_type)
    return replace(command, definition=new._replace(payload=old.payload, spec=spec))


def _with_stored_times(command: PutSchedule, existing: ScheduleView) -> PutSchedule:
    """Let an interval that ignores its zone keep its times, as long as the request names the same.

    Otherwise a deployment would move the next run, and might repeat the last one.
    """
    timing = command.definition.timing._replace(counts_local_days=False)
    if timing != existing.definition.timing:
        return command
    return replace(command, definition=command.definition._replace(timing=timing))


async def _serialize(view: ScheduleView) -> types.Schedule:
    if _is_unplanned(view):
        schedule = await run_on_thread(_schedule_fields, view)
    else:
        schedule = _schedule_fields(view)
    if has_several_grants():
        schedule["queue"] = view.queue
    return schedule


async def _serialize_all(views: Sequence[ScheduleView]) -> list[types.Schedule]:
    schedules = []
    for view in views:
        await time_slices.next_step()
        schedules.append(await _serialize(view))
    return schedules


def _schedule_fields(view: ScheduleView) -> types.Schedule:
    definition, last = view.definition, view.last
    timing = definition.timing
    return {
        "name": view.name,
        "cron": timing.cron[0] if len(timing.cron) == 1 else (list(timing.cron) or None),
        "every": number(timing.every_ms),
        "timezone": timing.timezone,
        "task": _serialize_task(definition),
        "overlap": definition.overlap.value,
        "catch_up": definition.catch_up.value,
        "catches_up_pauses": definition.catches_up_pauses,
        "jitter": number(definition.jitter_ms),
        "starts_at": timestamps.format_ms(timing.starts_at_ms),
        "ends_at": timestamps.format_ms(timing.ends_at_ms),
        "paused": view.is_paused,
        "note": view.note,
        "next": [timestamps.format_ms(moment_ms) for moment_ms in _due_times(view)],
        "queued": timestamps.format_ms(view.queued_ms),
        "backlog": view.backlog,
        "last": last
        and {
            "at": timestamps.format_ms(last.occurrence_ms),
            "task_id": last.task_id,
            "status": last.status.value if last.status else GONE,
        },
        "submitted": view.submitted,
        "missed": view.missed,
        "skipped": view.skipped,
        "owners": list(view.owners),
    }


def _serialize_task(definition: Definition) -> dict[str, object]:
    """The task, without the options that were omitted."""
    spec = definition.spec
    data = Stored(definition.payload, spec.content_type)
    return {"type": spec.type, "data": data, **given_options(definition)}


def _is_unplanned(view: ScheduleView) -> bool:
    """Whether `_schedule_fields` must compute the next due times, which can take 20 ms."""
    return not (view.is_paused or view.occurrences or view.is_last_known)


def _due_times(view: ScheduleView) -> Sequence[int]:
    """The next due times. If the leader has not computed them yet, this node computes them."""
    if not _is_unplanned(view):
        return () if view.is_paused else view.occurrences[:DUE_TIMES_MAX]
    try:
        return tuple(islice(moments(view.definition.timing, after_ms=view.after_ms), DUE_TIMES_MAX))
    except ValueError:  # This host does not know the time zone.
        return ()
