"""Writes the routes, the error codes and the options of a task, from what also serves `/docs`."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.resources.task_filters import BODY_FIELDS
from quorate.gateway.routing.resource import CALL
from quorate.gateway.schema.problems import PROBLEM_TYPES
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.validation.fields import Shape
from quorate.protocol.validation.task_options import (
    ATTEMPTS_MAX,
    MULTIPLIER_MAX,
    SUBMISSION,
    Option,
)
from scripts.manual.reference.markup import ALIAS, escaped, names, number, table

OF_MOST_READS = ("consistency", "min_index")
FILTERS = [field.name for field in BODY_FIELDS]
OPTIONS = [field.name for field in SUBMISSION.fields if isinstance(field, Option)]
UNITS = {"maxLength": "characters", "maxItems": "items", "maxProperties": "entries"}


def routes() -> Iterator[str]:
    """List the routes, in one table for each first part of a path."""
    rows = defaultdict(list)
    for route in CALLS.values():
        request = "WebSocket only" if route.method == CALL else f"`{route.method} {route.path}`"
        text = escaped(route.summary)
        if not text.startswith(ALIAS):
            text += _fields("Query", route.query.shape)
            text += _fields("Body", route.body.shape) if route.body else ""
        row = f"{request}<br>`{route.name}`", text, ", ".join(route.roles) or "no token"
        rows[route.path.split("/")[1]].append(row)
    for stream in STREAMS:
        text = escaped(stream.summary) + _fields("Query", stream.query)
        row = f"`GET {stream.path}`", text, ", ".join(stream.roles)
        rows[stream.path.split("/")[1]].append(row)
    for prefix, listed in rows.items():
        yield f"## /{prefix}"
        yield table(("request and call", "description", "roles"), listed)
    yield "## Filters"
    yield f"Requests for many tasks share these [filters](http.md#finding-tasks): {names(FILTERS)}."


def errors() -> Iterator[str]:
    """List the error codes by their status."""
    rows = ((str(each.status), f"`{code}`", each.title) for code, each in PROBLEM_TYPES.items())
    yield table(("status", "code", "meaning"), sorted(rows))


def task_options() -> Iterator[str]:
    """List the options of a submission."""
    rows = (
        (
            f"`{option.name}`",
            escaped(option.description)
            + (f" **Default:** `{option.default}`." if option.default else ""),
            _values(option.check.schema),
        )
        for option in SUBMISSION.fields
        if isinstance(option, Option)
    )
    yield table(("option", "description", "values"), rows)


def retry_defaults() -> Iterator[str]:
    """List the variables of `SubmitDefaults`."""
    attempts, backoff = SubmitDefaults()
    rows = (
        ("MAX_RETRIES", attempts - 1, f"Retries after the first attempt: 0 to {ATTEMPTS_MAX - 1}."),
        ("INITIAL_RETRY_DELAY", backoff.initial_ms / 1000, "Seconds before the first retry."),
        (
            "RETRY_BACKOFF_MULTIPLIER",
            backoff.multiplier_thousandths / 1000,
            f"Each delay is this many times as long as the one before: 1 to {MULTIPLIER_MAX:,}.",
        ),
        ("MAX_RETRY_DELAY", backoff.max_ms / 1000, "The longest delay, in seconds."),
    )
    yield table(
        ("variable", "default", "description"),
        ((f"`{name}`", f"`{default:g}`", text) for name, default, text in rows),
    )


def _fields(label: str, shape: Shape) -> str:
    own = [field.name for field in shape.fields if field.name not in OF_MOST_READS]
    if set(FILTERS) < set(own):
        others = names(name for name in own if name not in FILTERS)
        return f"<br>{label}: the [filters](#filters), {others}."
    if set(OPTIONS) < set(own):
        others = names(name for name in own if name not in OPTIONS)
        return f"<br>{label}: {others}, the [options](configuration.md#options-of-a-task)."
    listed = names(own)
    return listed and f"<br>{label}: {listed}."


def _values(schema: Mapping[str, Any]) -> str:
    match schema:
        case {"anyOf": choices}:
            return ", or ".join(map(_values, choices))
        case {"enum": words}:
            return names(words)
        case {"minimum": least, "maximum": most}:
            return f"{number(least)} to {number(most)}"
        case {"properties": fields}:
            return f"an object with {names(fields)}"
        case {"format": name}:
            return str(name)
    limits = (f"up to {schema[key]:,} {unit}" for key, unit in UNITS.items() if key in schema)
    return next(limits, str(schema["type"]))
