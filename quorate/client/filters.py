"""The filters that select tasks, and their form in a request."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, Literal, TypedDict, cast

from quorate.client.submissions import without_none
from quorate.conversion.encryption.envelopes import encrypt, has_envelope
from quorate.conversion.encryption.keys import has_keys
from quorate.conversion.values import plain
from quorate.protocol import types
from quorate.protocol.types.values import StatusAlias
from quorate.protocol.wire import ages
from quorate.protocol.wire.timestamps import (
    Duration,
    PointInTime,
    format_ms,
    in_seconds,
    of_caller,
)

SignalChoice = Literal["keep", "discard"]


class FailureFilters(TypedDict, total=False):
    """Filters for failed tasks, all optional."""

    queue: str
    type: str
    worker: str
    code_version: str  # The code version of the worker that ran the task last.
    schedule: str  # The schedule that submitted the task.
    tenant: str
    key: str
    origin: str  # The id of the task whose handler submitted the task.
    parent: str  # The id of the task of which the task is a step.
    created_after: PointInTime | timedelta  # Submitted at this time or age, or later.
    created_before: PointInTime | timedelta
    finished_after: PointInTime | timedelta  # Ended at this time or later.
    finished_before: PointInTime | timedelta
    meta: Mapping[str, str]  # Entries that the task's metadata must contain.
    text: str  # Text that the data, the result or the error must contain.
    error_group: str  # As `error_groups` returns it, or a whole error message.
    error_variant: str  # A step, a status code or a name, as `error_groups` returns it.
    arguments: Mapping[str, object]  # Fields that the data must have, such as {"order_id": 4711}.
    paused: Literal[True]  # Tasks that are paused, or wait for a paused step or descendant.


class TaskFilters(FailureFilters, total=False):
    """The filters that lists and actions have in common."""

    status: types.TaskStatus | StatusAlias
    signal: str  # The name of a signal on which the task is blocked.
    needs_limit: str  # A limit that the task lists, if it has not ended.


class ListFilters(TaskFilters, total=False):
    """Filters for a list of tasks, all optional."""

    children: bool  # False leaves out the children of other tasks.
    sort: Literal["newest", "oldest", "last_failed"]  # The last lists only dead letters.


class ActionFilters(TaskFilters, total=False):
    """Filters for an action on many tasks. At least one filter, or *all*, is required."""

    all: bool


class DeletionFilters(ActionFilters, total=False):
    """Filters for a deletion of many tasks."""

    damaged: Literal[True]  # Tasks that depend on data which is damaged on all members.
    children: bool  # False: children do not match by themselves, but go with their parents.


class PacedFilters(ActionFilters, total=False):
    """Filters for an action that lets many tasks start."""

    over: Duration  # Spread the tasks evenly over this time, instead of starting all at once.


class ResumeOptions(TypedDict, total=False):
    """The options of a resume, as in `Client.resume`."""

    from_step: str | None  # Go forward from this step, or with new keys go back to it.
    keep_keys: bool  # False gives that step and all later ones new keys.
    signals: SignalChoice | None  # With new keys: "keep" reuses the later signals.
    alone: bool  # Run a child even if its parent cannot wait for it again.
    overtaken: bool  # Run a task even if a later task of its ordering key has overtaken it.
    from_start: bool  # Discard the task's checkpoint.
    results: Mapping[str, Any]  # By id: give these steps their results.
    past: Sequence[str]  # By id: the completed compensations that undid nothing.
    accept: Sequence[str]  # The steps whose changed inputs are accepted.
    fail: Sequence[str]  # By id: the paused steps whose failures the handler gets.


class ResumeFilters(PacedFilters, ResumeOptions, total=False):
    """Filters for resuming many tasks. With `from_step`, only compensating workflows match."""

    group: str  # With `from_step`: only those of this `group` of the preview.
    children: bool  # True: only children match.


class PreviewFilters(DeletionFilters, ResumeFilters, total=False):
    """The filters of any action on many tasks."""


_DATES = frozenset(
    {"after", "before", "created_after", "created_before", "finished_after", "finished_before"}
)


def as_parameters(filters: Mapping[str, Any]) -> dict[str, object]:
    """Return *filters* as query parameters, with one for each entry of `meta` and `arguments`."""
    parameters: dict[str, Any] = as_fields(filters)
    for field in ("meta", "arguments"):
        parameters |= {f"{field}.{name}": text for name, text in parameters.pop(field, {}).items()}
    return parameters


def as_fields(filters: Mapping[str, Any]) -> dict[str, object]:
    """Return *filters* as fields of a request body."""
    fields = {name: _as_time(value) if name in _DATES else value for name, value in filters.items()}
    if "over" in fields:
        fields["over"] = in_seconds(fields["over"])
    if "from_step" in fields:
        fields["from"] = fields.pop("from_step")
    if arguments := filters.get("arguments"):
        fields["arguments"] = {name: _as_text(name, value) for name, value in arguments.items()}
    return fields


def resume_fields(options: Mapping[str, Any]) -> dict[str, object]:
    """Return the options and filters of a resume as fields of a request body."""
    flags = {name: options.get(name) or None for name in ("alone", "overtaken", "from_start")}
    fields = as_fields(without_none({**options, **flags}))
    for name in ("past", "accept", "fail"):
        names: Any = fields.pop(name, ())
        fields |= {name: [names] if isinstance(names, str) else list(names)} if names else {}
    if results := cast("Mapping[str, Any]", fields.pop("results", None)):
        fields["results"] = {step: _as_result(value) for step, value in results.items()}
    keeps_keys = fields.pop("keep_keys", True)
    if "from" in fields:
        return {**fields, "keep_keys": keeps_keys}
    if not keeps_keys:
        raise ValueError("keep_keys=False needs from_step, the first step that gets a new key")
    return fields


def preview_fields(options: Mapping[str, Any]) -> dict[str, object]:
    """Return the options of a resume by id as the query of its preview, which has no results."""
    fields: dict[str, Any] = resume_fields(options)
    settled = fields.keys() & {"results", "past", "accept", "fail"}
    return fields | {name: json.dumps(list(fields[name])) for name in settled}


def _as_result(value: Any) -> object:
    """A client cannot know whether the step's result is secret, so it encrypts it if it can."""
    form = plain(value)
    return encrypt(form) if has_keys() and form is not None and not has_envelope(form) else form


def _as_time(moment: Any) -> str:
    """An age becomes a time here, so that a repeated request selects the same tasks."""
    return format_ms(ages.time_ms(moment)) or of_caller(moment)


def _as_text(name: str, argument: object) -> str:
    value = plain(argument)
    if isinstance(value, dict | list | bytes):
        raise TypeError(
            f"arguments[{name!r}] must be a single value, not {type(argument).__name__}: name one"
            f" of its fields, as in '{name}.id', or give one of its items"
        )
    return str(value)
