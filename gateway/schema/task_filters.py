"""Task filters, used as query parameters for listings and as body fields for bulk actions."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.error_patterns import pattern_of
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.gateway.resources.task_options import OPTIONS, check_name, check_tenant, check_type
from quorate.gateway.schema import field_types, timestamps, worker_bodies
from quorate.gateway.schema.field_types import Check, Schema
from quorate.gateway.schema.fields import Field, Members, Shape
from quorate.gateway.wire.ids import new_id

META_ENTRIES_MAX = 16
TEXT_CHARACTERS_MAX = 1_024
STATUSES: Mapping[str, TaskStatus] = {status.value: status for status in TaskStatus}
_META_PREFIX = "meta."
_PLUS_LOST = re.compile(r" (\d\d:\d\d)$")

_check_pairs = field_types.string_map(
    entries_max=META_ENTRIES_MAX, name_characters_max=256, characters_max=1_024
)


def _check_date() -> Check[int]:
    """A time, or a day such as 2030-01-31, which means the start of that day in UTC."""

    def read(value: object) -> int:
        if isinstance(value, str):
            day_ms = timestamps.parse_day(value)
            if day_ms is not None:
                return day_ms
            # URL decoding turns an unescaped + into a space. Restore the + in offsets like +01:00.
            value = _PLUS_LOST.sub(r"+\1", value)
        return field_types.instant(value)

    day = {"type": "string", "format": "date"}
    return Check(read, {"anyOf": [field_types.instant.schema, day]})


def _check_parameters() -> Check[tuple[tuple[str, str], ...]]:
    def read(value: object) -> tuple[tuple[str, str], ...]:
        if not isinstance(value, dict):
            raise field_types.refused("must be given as meta.NAME=value")
        return _check_pairs(value)

    text = {"type": "string", "maxLength": 1_024}
    schema = {
        "type": "object",
        "patternProperties": {r"^meta\.[A-Za-z0-9_.-]{1,256}$": text},
        "additionalProperties": False,
        "maxProperties": META_ENTRIES_MAX,
    }
    return Check(read, schema)


def _check_members() -> Check[tuple[tuple[str, str], ...]]:
    def read(value: object) -> tuple[tuple[str, str], ...]:
        if value == {}:
            raise field_types.refused("must have at least one member")
        return _check_pairs(value)

    return Check(read, {**_check_pairs.schema, "minProperties": 1})


STATUS = Field("status", field_types.one_of(STATUSES), "Filter by status.")
QUEUE = Field("queue", check_name, "Filter by queue.")
TYPE = Field("type", check_type, "Filter by task type.")
WORKER = Field(
    "worker", field_types.uuid, "Filter by the worker that runs the task, or ran it last."
)
CODE_VERSION = Field(
    "code_version",
    worker_bodies.CODE_VERSION.check,
    "Filter by the version of the code that runs the task, or ran it last.",
)
CREATED_AFTER = Field("created_after", _check_date(), "Only tasks submitted at this time or later.")
CREATED_BEFORE = Field("created_before", _check_date(), "Only tasks submitted before this time.")
FINISHED_AFTER = Field(
    "finished_after", _check_date(), "Only tasks that ended at this time or later."
)
FINISHED_BEFORE = Field("finished_before", _check_date(), "Only tasks that ended before this time.")
META = Field("meta", _check_members(), "Only tasks whose `meta` has all these members.")
META_PARAMETERS = Field(
    "meta",
    _check_parameters(),
    "`meta.NAME=value`: only tasks whose `meta` has this member. Can be given for several names.",
)
TEXT = Field(
    "text",
    field_types.text(characters_max=TEXT_CHARACTERS_MAX),
    "Only tasks with this text in their data, result or error. Case matters.",
)
ERROR = Field(
    "error",
    field_types.text(characters_min=0, characters_max=TEXT_CHARACTERS_MAX),
    "Only tasks whose error has the same first line as this text. The comparison ignores quoted"
    " text and words with digits.",
)
_DATES = (CREATED_AFTER, CREATED_BEFORE, FINISHED_AFTER, FINISHED_BEFORE)
SCHEDULE = Field("schedule", check_name, "Only tasks that this schedule submitted.")
TENANT = Field("tenant", check_tenant, "Only tasks of this tenant.")
KEY = Field("key", OPTIONS["key"].check, "Only tasks with this key.")
_RELATED = (QUEUE, TYPE, WORKER, CODE_VERSION, SCHEDULE, TENANT, KEY)
WITHOUT_STATUS = (*_RELATED, *_DATES, META_PARAMETERS, TEXT, ERROR)
PARAMETERS = (STATUS, *WITHOUT_STATUS)  # The query parameters of a list of tasks.
# The fields in the body of an action.
_MEMBERS = (*_RELATED, *_DATES, META, TEXT, ERROR)

ALL = Field(
    "all", field_types.boolean, "Instead of filters: `true` selects all tasks.", default=False
)
DRY_RUN = Field(
    "dry_run",
    field_types.boolean,
    "Change nothing, and return how many tasks would be changed.",
    default=False,
)
OPERATION_ID = Field(
    "id",
    field_types.uuid,
    "A UUID of your choice for the operation; with it, the request can be repeated safely.",
)


def _action(name: str, *statuses: TaskStatus) -> Shape:
    """Build the request schema for a bulk action on tasks with these *statuses*.

    The body must contain either filters or `all`.
    """
    status = field_types.one_of({status.value: status for status in statuses})
    fields = (Field(STATUS.name, status, STATUS.says), *_MEMBERS)
    some = {"anyOf": [{"required": [field.name]} for field in fields]}
    rule: Schema = {
        "oneOf": [
            {**some, "properties": {ALL.name: {"const": False}}},
            {"not": some, "required": [ALL.name], "properties": {ALL.name: {"const": True}}},
        ]
    }
    return Shape(name, *fields, ALL, DRY_RUN, OPERATION_ID, rule=rule)


ACTIONS: Mapping[OperationKind, Shape] = {
    OperationKind.RETRY: _action(
        "TaskRetry", TaskStatus.FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED
    ),
    OperationKind.CANCEL: _action("TaskCancellation", *(s for s in TaskStatus if not s.is_final)),
    OperationKind.DELETE: _action(
        "TaskDeletion", *(s for s in TaskStatus if s is not TaskStatus.PROCESSING)
    ),
}


class Request(NamedTuple):
    """A bulk action. With *is_dry_run*, its tasks are only counted."""

    command: ActOnTasks
    is_dry_run: bool


def parameters(query: Mapping[str, object]) -> dict[str, object]:
    """Return *query* with its `meta.NAME` parameters merged into a single `meta` object."""
    others = {name: text for name, text in query.items() if not name.startswith(_META_PREFIX)}
    if len(others) == len(query):
        return others
    meta = {
        name.removeprefix(_META_PREFIX): text for name, text in query.items() if name not in others
    }
    return {**others, META.name: meta}


def filter_of(members: Members) -> TaskFilter:
    """The filter that a query or body describes."""
    error = members.get(ERROR, None)
    return TaskFilter(
        status=members.get(STATUS, None),
        queue=members.get(QUEUE, None),
        type=members.get(TYPE, None),
        worker_id=members.get(WORKER, None),
        created_from_ms=members.get(CREATED_AFTER, None),
        created_before_ms=members.get(CREATED_BEFORE, None),
        finished_from_ms=members.get(FINISHED_AFTER, None),
        finished_before_ms=members.get(FINISHED_BEFORE, None),
        meta=members.get(META, ()),
        text=members.get(TEXT, None),
        error=None if error is None else pattern_of(error),
        code_version=members.get(CODE_VERSION, None),
        schedule=members.get(SCHEDULE, None),
        tenant=members.get(TENANT, None),
        key=members.get(KEY, None),
    )


def action(body: object, kind: OperationKind) -> Request:
    """Parse a bulk action. A retry without a `status` filter applies to failed tasks only."""
    members = ACTIONS[kind].read(body)
    wanted = filter_of(members)
    if members[ALL] and wanted != ANY_TASK:
        members.refuse(ALL.name, "cannot be combined with filters")
    elif not members[ALL] and wanted == ANY_TASK and not members.has_mistakes:
        members.refuse("", 'give at least one filter, or "all": true for all tasks')
    members.close()
    if kind is OperationKind.RETRY and wanted.status is None:
        wanted = wanted._replace(status=TaskStatus.FAILED)
    operation_id = members.get(OPERATION_ID, "") or new_id()
    return Request(ActOnTasks(operation_id, kind, wanted), members[DRY_RUN])
