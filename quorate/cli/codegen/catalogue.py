"""The types of a program's tasks, as one JSON Schema (docs/reference/typescript.md).

It depends only on the program's code, so that a generated file can be compared with it.
"""

from __future__ import annotations

import ast
import inspect
import logging
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from quorate.cli.codegen.defaults import default_sources, is_public_field, public_default
from quorate.cli.codegen.unions import mark_tags
from quorate.client.signals import Signal, hint_of
from quorate.conversion.annotations import Annotation
from quorate.conversion.encryption.places import Places
from quorate.conversion.json_schemas import (
    HIDDEN_DEFAULT,
    UNDESCRIBED,
    Schema,
    allows_anything,
    json_schemas,
    or_null,
)
from quorate.conversion.values import plain
from quorate.worker.handler import Handler
from quorate.worker.loading.imports import referred_to_by, values_in, with_imported
from quorate.worker.tasks import options_of

ENCRYPTED = "x-encrypted"
OPTIONS = "x-options"

log = logging.getLogger(__name__)


def catalogue_of(handlers: Mapping[str, Handler[..., Any]]) -> Schema:
    """Describe the handlers. Former names of task types are included, for the tasks that exist."""
    handlers = dict(sorted(handlers.items()))
    # The keys are the task type, the kind of value, and the name of the argument or signal. For
    # the kinds with a single value, such as the result, that name is empty.
    annotations = {
        (name, kind, part): annotation
        for name, handler in handlers.items()
        for kind, part, annotation in _annotations_of(handler)
    }
    schemas, definitions = json_schemas(
        [
            (annotation, "serialization" if kind == "result" else "validation")
            for (_, kind, _), annotation in annotations.items()
        ],
        is_public_field,
    )
    for pair in dict.fromkeys(mark_tags([schemas, definitions], definitions)):
        log.warning(
            "%s and %s cannot always be told apart in their union, so one may arrive as the other:"
            " give both a `Literal` field, with different values",
            *pair,
        )
    parts: dict[str, dict[str, dict[str, Schema]]] = {name: {} for name in handlers}
    for ((name, kind, part), annotation), schema in zip(annotations.items(), schemas, strict=True):
        _warn_of_undescribed(schema, f"{name}: {kind}.{part}".removesuffix("."))
        places = Places(annotation.declared).described()
        parts[name].setdefault(kind, {})[part] = schema | ({ENCRYPTED: places} if places else {})
    for name, schema in definitions.items():
        _warn_of_undescribed(schema, name)
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "type": "object",
        "properties": {name: _task(handler, parts[name]) for name, handler in handlers.items()},
        "$defs": definitions,
    }


def _warn_of_undescribed(schema: Any, place: str) -> None:
    """Remove the keyword `UNDESCRIBED` from *schema* and its parts, and log warnings instead."""
    if isinstance(schema, list):
        for item in schema:
            _warn_of_undescribed(item, place)
    elif isinstance(schema, dict):
        if (reason := schema.pop(UNDESCRIBED, None)) and allows_anything(schema):
            log.warning("%s cannot be described, so any value is allowed: %s", place, reason)
        for keyword, part in schema.items():
            if keyword == "properties" and isinstance(part, dict):
                for name, field in part.items():
                    _warn_of_undescribed(field, f"{place}.{name}")
            else:
                _warn_of_undescribed(part, place)


def _annotations_of(handler: Handler[..., Any]) -> Iterator[tuple[str, str, Annotation]]:
    for parameter in handler.parameters:
        yield "arguments", parameter.name, handler.annotations[parameter.name]
    yield "result", "", handler.returns
    for kind, annotation in handler.reports.annotations.items():
        if kind != "checkpoint":
            yield kind, "", annotation
    if handler.has_context and handler.batching is None:
        for name, signal in sorted(_signals_of(handler.function.__module__).items()):
            yield "signals", name, Annotation(hint_of(signal), owner=f"the signal {name!r}")


@cache
def _signals_of(module: str) -> dict[str, Signal[Any]]:
    """The signals that a module's handlers can reach. Of two with one name, the nearer counts."""
    values = (*values_in([module]), *referred_to_by(module), *values_in(with_imported([module])))
    return {value.name: value for value in reversed(values) if type(value) is Signal}


def _task(handler: Handler[..., Any], parts: Mapping[str, dict[str, Schema]]) -> Schema:
    sources = default_sources(handler.function)
    schemas = parts.get("arguments", {})
    arguments = {
        param.name: _with_default(schemas[param.name], param.default, sources.get(param.name))
        for param in handler.parameters
    }
    required = [param.name for param in handler.parameters if param.default is param.empty]
    properties = {
        "arguments": _closed_object(arguments, required),
        **{kind: parts.get(kind, {}).get("", {}) for kind in ("result", "output", "progress")},
        "signals": _closed_object(parts.get("signals", {}), []),
    }
    options = options_of({handler.name: handler})[handler.name]
    for name in ("batch", "aliases"):  # They are no options of a submission.
        options.pop(name, None)
    described = {"type": "object", "properties": properties, OPTIONS: plain(options)}
    summary = inspect.cleandoc(handler.function.__doc__ or "").partition("\n\n")[0]
    return {"description": summary, **described} if summary else described


def _with_default(schema: Schema, value: object, source: ast.expr | None) -> Schema:
    if value is inspect.Parameter.empty:
        return schema
    if value is None:
        is_computed = source is not None and not isinstance(source, ast.Constant)
        return _or_null(schema) | ({HIDDEN_DEFAULT: True} if is_computed else {})
    public = None if ENCRYPTED in schema else public_default(value, source, schema)
    return schema | ({HIDDEN_DEFAULT: True} if public is None else {"default": public})


def _closed_object(properties: dict[str, Schema], required: list[str]) -> Schema:
    return {
        "type": "object",
        "properties": properties,
        "required": required,
        "additionalProperties": False,
    }


def _or_null(schema: Schema) -> Schema:
    unmarked = {key: value for key, value in schema.items() if key != ENCRYPTED}
    return or_null(unmarked) | {key: value for key, value in schema.items() if key == ENCRYPTED}
