"""Schedules in requests and responses."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import NamedTuple

from quorate.cluster.cron import without_wrapping
from quorate.cluster.schedule_times import check_cron, moments, zone_of
from quorate.cluster.state_machine.schedules.commands import (
    SCHEDULES_FROM,
    PutSchedule,
    RunSchedule,
)
from quorate.cluster.state_machine.schedules.queries import ScheduleView
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Overlap, Timing
from quorate.cluster.state_machine.schedules.sizes import definition_bytes
from quorate.gateway.resources import submissions, task_options
from quorate.gateway.resources.submit_defaults import SubmitDefaults
from quorate.gateway.resources.task_options import SCHEDULED_TASK, SECONDS_MAX
from quorate.gateway.schema import field_types, timestamps
from quorate.gateway.schema.field_types import Check, number
from quorate.gateway.schema.fields import Field, Members, Shape
from quorate.gateway.schema.response_sizes import ANSWER_BYTES_MAX, fitting_count
from quorate.gateway.wire.encoding import Format, Stored
from quorate.gateway.wire.ids import new_id

EXPRESSIONS_MAX = 16
NEXT_SHOWN = 5  # How many of the next due times a response shows.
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
            f"must be a time zone such as Europe/Berlin, not {field_types.shown(value)}"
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
    "timezone", Check(_read_zone, _zone_text.schema), "Time zone of `cron`.", default="UTC"
)
TASK = Field("task", SCHEDULED_TASK.nested(), "The task to submit.", is_required=True)
OVERLAP = Field(
    "overlap",
    field_types.one_of({each.value: each for each in Overlap}),
    "What to do if a task is due before the previous one has ended. `skip` omits the new task. "
    "`allow` runs both. `queue` holds one new task until the previous one ends. `replace` cancels "
    "the previous task and submits the new one.",
    default=Overlap.SKIP.value,
)
CATCH_UP = Field(
    "catch_up",
    field_types.one_of({each.value: each for each in CatchUp}),
    "Which missed tasks to submit after an outage or a pause: the "
    "`latest`, `all` (the newest 100), or `none`.",
    default=CatchUp.LATEST.value,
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
SCHEDULE = Shape(
    "ScheduleDefinition",
    *(CRON, EVERY, TIMEZONE, TASK, OVERLAP, CATCH_UP, JITTER, STARTS_AT, ENDS_AT, DRY_RUN),
    rule={"oneOf": [{"required": [CRON.name]}, {"required": [EVERY.name]}]},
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


class Request(NamedTuple):
    """A request to create or replace a schedule. A dry run only reports what would change."""

    command: PutSchedule
    is_dry_run: bool


def put(
    body: object, name: str, standard: SubmitDefaults, written_in: Format, *, rules: int = 0
) -> Request:
    """The schedule that a body describes, with defaults filled in.

    Raises:
        Problem: 422 naming each invalid field, or 413 if the task's data is too large.
    """
    members = SCHEDULE.read(body)
    _check_timing(members)
    members.close()
    where = f"{TASK.name}."
    rules = max(rules, SCHEDULES_FROM)  # A cluster with an earlier version refuses the schedule.
    task = submissions.scheduled_task(members[TASK], standard, written_in, rules, where=where)
    timing = Timing(
        cron=members.get(CRON, ()),
        every_ms=members.get(EVERY, None),
        timezone=members[TIMEZONE],
        starts_at_ms=members.get(STARTS_AT, None),
        ends_at_ms=members.get(ENDS_AT, None),
    )
    definition = Definition(
        timing,
        task.payload,
        task.kind._replace(schedule=name),
        task.extras,
        members[OVERLAP],
        members[CATCH_UP],
        members[JITTER],
    )
    return Request(PutSchedule(name, definition), members[DRY_RUN])


def _check_timing(members: Members) -> None:
    if members.has_mistakes:
        return
    if members.has(CRON) == members.has(EVERY):
        members.refuse("", "give either cron or every")
    starts_at_ms, ends_at_ms = members.get(STARTS_AT, None), members.get(ENDS_AT, None)
    if starts_at_ms is not None and ends_at_ms is not None and ends_at_ms < starts_at_ms:
        members.refuse(ENDS_AT.name, "must not be before starts_at")


def note_of(body: object) -> str | None:
    """Return the optional note from a request to pause a schedule."""
    members = PAUSE.read(body)
    members.close()
    return members.get(NOTE, None)


def run(body: object, name: str) -> RunSchedule:
    """Parse a request to submit a schedule's task immediately."""
    members = RUN.read(body)
    members.close()
    return RunSchedule(name, members.get(RUN_ID, "") or new_id())


def schedule(view: ScheduleView) -> dict[str, object]:
    """A schedule as clients get it."""
    definition, last = view.definition, view.last
    timing = definition.timing
    return {
        "name": view.name,
        "cron": timing.cron[0] if len(timing.cron) == 1 else list(timing.cron) or None,
        "every": number(timing.every_ms),
        "timezone": timing.timezone,
        "task": _task(definition),
        "overlap": definition.overlap.value,
        "catch_up": definition.catch_up.value,
        "jitter": number(definition.jitter_ms),
        "starts_at": timestamps.written(timing.starts_at_ms),
        "ends_at": timestamps.written(timing.ends_at_ms),
        "paused": view.is_paused,
        "note": view.note,
        "next": [timestamps.written(moment_ms) for moment_ms in _next(view)],
        "queued": timestamps.written(view.queued_ms),
        "backlog": view.backlog,
        "last": last
        and {
            "at": timestamps.written(last.moment_ms),
            "task_id": last.task_id,
            "status": last.status or "gone",
        },
        "submitted": view.submitted,
        "missed": view.missed,
        "skipped": view.skipped,
    }


def _task(definition: Definition) -> dict[str, object]:
    """The task, without the options that were omitted."""
    kind = definition.kind
    data = Stored(definition.payload, kind.content_type)
    return {"type": kind.type, "data": data, **task_options.given(definition)}


def is_unplanned(view: ScheduleView) -> bool:
    """Whether `schedule` must compute the next due times, which can take 20 ms."""
    return not (view.is_paused or view.moments or view.is_last_known)


def _next(view: ScheduleView) -> Sequence[int]:
    """The next due times. If the leader has not computed them yet, this node computes them."""
    if not is_unplanned(view):
        return () if view.is_paused else view.moments[:NEXT_SHOWN]
    try:
        found: Iterable[int] = moments(view.definition.timing, after_ms=view.after_ms)
        return tuple(islice(found, NEXT_SHOWN))
    except ValueError:  # This host does not know the time zone.
        return ()


def fitting(views: Sequence[ScheduleView]) -> int:
    """Count how many schedules, from the start of *views*, fit into one response."""
    return fitting_count((definition_bytes(view.definition) for view in views), ANSWER_BYTES_MAX)
