"""The filters for tasks: parameters in the query of a list, and fields in the body of an action."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.error_patterns import LINE_CHARACTERS_MAX
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.gateway.resources import worker_requests
from quorate.gateway.schema import problems
from quorate.gateway.schema.queries import QueryParser, dotted, query_shape
from quorate.protocol.types.values import STATUS_ALIASES
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues
from quorate.protocol.validation.signal_fields import check_signal_name
from quorate.protocol.validation.task_options import OPTIONS, check_name, check_tenant, check_type
from quorate.protocol.wire import ages, timestamps

META_ENTRIES_MAX = 16
TEXT_CHARACTERS_MAX = 1_024
_PLUS_LOST = re.compile(r"(?<=\d) (\d\d(?::?\d\d)?)$")

_check_pairs = field_types.string_map(
    entries_max=META_ENTRIES_MAX, name_characters_max=256, characters_max=1_024
)


def _check_date() -> Check[int]:
    """A time, an age such as 7d, or a day such as 2030-01-31, which means its start in UTC."""

    def read(value: object) -> int:
        if isinstance(value, str):
            if (ago_ms := ages.time_ms(value)) is not None:
                return ago_ms
            day_ms = timestamps.parse_day(value)
            if day_ms is not None:
                return day_ms
            # URL decoding turns an unescaped + into a space. Restore the + in offsets like +01:00.
            value = _PLUS_LOST.sub(r"+\1", value)
        return field_types.instant(value)

    day = {"type": "string", "format": "date"}
    age = {"type": "string", "pattern": ages.PATTERN}
    return Check(read, {"anyOf": [field_types.instant.schema, day, age]})


def _check_parameters(field: str) -> Check[tuple[tuple[str, str], ...]]:
    def read(value: object) -> tuple[tuple[str, str], ...]:
        if not isinstance(value, dict):
            raise field_types.refused(f"must be given as {field}.NAME=value")
        return _check_pairs(value)

    text = {"type": "string", "maxLength": 1_024}
    schema = {
        "type": "object",
        "propertyNames": {"pattern": "^[A-Za-z0-9_.-]{1,256}$"},
        "additionalProperties": text,
        "maxProperties": META_ENTRIES_MAX,
    }
    return Check(read, schema)


def _check_object() -> Check[tuple[tuple[str, str], ...]]:
    def read(value: object) -> tuple[tuple[str, str], ...]:
        if value in ({}, []):
            raise field_types.refused("must have at least one member")
        return _check_pairs(value)

    return Check(read, {**_check_pairs.schema, "minProperties": 1})


def _check_arguments() -> Check[tuple[tuple[str, str], ...]]:
    """Like `meta`, but a number or a boolean needs no quotes."""
    texts = _check_object()

    def read(value: object) -> tuple[tuple[str, str], ...]:
        if isinstance(value, dict):
            value = {k: str(v) if isinstance(v, int | float) else v for k, v in value.items()}
        return texts(value)

    scalar = {"type": ["string", "number", "boolean"], "maxLength": 1_024}
    return Check(read, {**texts.schema, "additionalProperties": scalar})


def _check_true(value: object) -> bool:
    """Refuse `false`: the caller would mean "only the other tasks", but would select all tasks."""
    if value is not True:
        raise field_types.refused("must be true, or be left out")
    return True


def status_field(*statuses: TaskStatus) -> Field[TaskStatus]:
    by_name: dict[str, TaskStatus] = {status.value: status for status in statuses}
    aliases = {alias: name for alias, name in STATUS_ALIASES.items() if name in by_name}
    by_name |= {alias: by_name[name] for alias, name in aliases.items()}
    meanings = "".join(f" `{alias}` means `{name}`." for alias, name in aliases.items())
    return Field("status", field_types.one_of(by_name), f"Filter by status.{meanings}")


STATUS = status_field(*TaskStatus)
QUEUE = Field("queue", check_name, "Filter by queue.")
TYPE = Field("type", check_type, "Filter by task type.")
WORKER = Field(
    "worker", field_types.uuid, "Filter by the worker that runs the task, or ran it last."
)
CODE_VERSION = Field(
    "code_version",
    worker_requests.CODE_VERSION.check,
    "Filter by the version of the code that runs the task, or ran it last.",
)
CREATED_AFTER = Field("created_after", _check_date(), "Only tasks submitted at this time or later.")
CREATED_BEFORE = Field("created_before", _check_date(), "Only tasks submitted before this time.")
FINISHED_AFTER = Field(
    "finished_after", _check_date(), "Only tasks that ended at this time or later."
)
FINISHED_BEFORE = Field("finished_before", _check_date(), "Only tasks that ended before this time.")
META = Field("meta", _check_object(), "Only tasks whose `meta` has all these members.")
META_PARAMETERS = Field(
    "meta",
    _check_parameters("meta"),
    "`meta.NAME=value`: only tasks whose `meta` has this member. Can be given for several names.",
)
TEXT = Field(
    "text",
    field_types.text(characters_max=TEXT_CHARACTERS_MAX),
    "Only tasks with this text in their data, result or error. Case matters.",
)
ARGUMENTS = Field(
    "arguments", _check_arguments(), "Only tasks whose data has all these fields, at any depth."
)
ARGUMENT_PARAMETERS = Field(
    "arguments",
    _check_parameters("arguments"),
    "`arguments.NAME=value`: only tasks whose data has this field, at any depth.",
)
ERROR_GROUP = Field(
    "error_group",
    field_types.text(characters_min=0, characters_max=LINE_CHARACTERS_MAX),
    "Only tasks whose error is in this group of `/tasks/errors`. A whole error message stands for"
    " its group and its variant.",
)
ERROR_VARIANT = Field(
    "error_variant",
    TEXT.check,
    "Only tasks whose error has this step, status code or name, as `/tasks/errors` shows it.",
)
_TEXTS = (TEXT, ERROR_GROUP, ERROR_VARIANT)
_DATES = (CREATED_AFTER, CREATED_BEFORE, FINISHED_AFTER, FINISHED_BEFORE)
SCHEDULE = Field("schedule", check_name, "Only tasks that this schedule submitted.")
TENANT = Field("tenant", check_tenant, "Only tasks of this tenant, and those derived from them.")
KEY = Field("key", OPTIONS["key"].check, "Only tasks with this key.")
ORIGIN = Field("origin", field_types.uuid, "Only tasks that the handler of this task submitted.")
PARENT = Field("parent", field_types.uuid, "Only the children of this task.")
SIGNAL = Field("signal", check_signal_name, "Only tasks that are blocked on a signal of this name.")
NEEDS_LIMIT = Field("needs_limit", check_name, "Only unfinished tasks that list this limit.")
PAUSED = Field(
    "paused",
    Check(_check_true, {"type": "boolean", "const": True}),
    "`true`: only tasks that are paused, or that wait for a paused step or descendant.",
)
_PAUSED_FLAG = Field(PAUSED.name, field_types.one_of({"true": True}), PAUSED.description)
DAMAGED = Field(
    "damaged",
    Check(_check_true, {"type": "boolean", "const": True}),
    "`true`: only tasks with a value, or a place in the archive, that is damaged on all members.",
)
_RELATED = (
    QUEUE,
    TYPE,
    WORKER,
    CODE_VERSION,
    SCHEDULE,
    TENANT,
    KEY,
    ORIGIN,
    PARENT,
    SIGNAL,
    NEEDS_LIMIT,
)
# All filters except `status`: as the parameters of a query, and as the fields of a body.
WITHOUT_STATUS = (*_RELATED, *_DATES, META_PARAMETERS, *_TEXTS, ARGUMENT_PARAMETERS, _PAUSED_FLAG)
BODY_FIELDS = (*_RELATED, *_DATES, META, *_TEXTS, ARGUMENTS, PAUSED)


def filter_query(*fields: Field[Any]) -> QueryParser[FieldValues]:
    """Like `queries.fields_query`, for a query that may have `meta.NAME` and `arguments.NAME`."""
    shape = query_shape(*fields)
    return QueryParser(shape, lambda query: problems.parse(shape, _nest_parameters(query)))


def _nest_parameters(query: Mapping[str, object]) -> dict[str, object]:
    """Return *query* with one object for its parameters `meta.NAME`, and one for the arguments."""
    others = {}
    objects: dict[str, dict[str, object]] = {}
    for name, text in query.items():
        field, dot, inner_name = dotted(name).partition(".")
        if dot and field in (META.name, ARGUMENTS.name):
            objects.setdefault(field, {})[inner_name] = text
        else:
            others[name] = text
    return {**others, **objects}


def filter_of(fields: FieldValues) -> TaskFilter:
    """The filter that a query or body describes."""
    group, variant = fields.get(ERROR_GROUP, None), fields.get(ERROR_VARIANT, None)
    return TaskFilter(
        status=fields.get(STATUS, None),
        queue=fields.get(QUEUE, None),
        type=fields.get(TYPE, None),
        worker_id=fields.get(WORKER, None),
        created_from_ms=fields.get(CREATED_AFTER, None),
        created_before_ms=fields.get(CREATED_BEFORE, None),
        finished_from_ms=fields.get(FINISHED_AFTER, None),
        finished_before_ms=fields.get(FINISHED_BEFORE, None),
        meta=fields.get(META, ()),
        text=fields.get(TEXT, None),
        error=None if group is None and variant is None else ErrorFilter.of(group, variant),
        code_version=fields.get(CODE_VERSION, None),
        schedule=fields.get(SCHEDULE, None),
        tenant=fields.get(TENANT, None),
        key=fields.get(KEY, None),
        origin=fields.get(ORIGIN, None),
        parent=fields.get(PARENT, None),
        signal=fields.get(SIGNAL, None),
        needs_limit=fields.get(NEEDS_LIMIT, None),
        is_damaged=fields.get(DAMAGED, False),
        arguments=fields.get(ARGUMENTS, ()),
        has_pause=fields.get(PAUSED, False),
    )
