"""Detects that new code reads a saved response differently: it drops a field, or changes a default.

A *reading* lists the fields that validation would ignore or fill in. It is computed from the JSON
schemas that the model gets, because validated values may have fresh ids and times.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from pydantic_ai import ModelResponse
from pydantic_ai.models import ModelRequestParameters

from quorate.pydantic_ai.text import text_of

TEXT = ""  # Stands for the id of a call, if the output is a text.

Schema = dict[str, Any]
# By the path of a field: None if it is given and ignored, or the default that it gets, as JSON.
Reading = dict[str, str | None]


class Change(NamedTuple):
    """The paths of the fields that the current code reads differently."""

    dropped: list[str]
    defaults: list[str]


def readings_of(response: ModelResponse, parameters: ModelRequestParameters) -> dict[str, Reading]:
    """The reading of each call in *response*, by its id. Empty readings are left out."""
    tools = (*parameters.function_tools, *parameters.output_tools)
    schemas = {tool.name: tool.parameters_json_schema for tool in tools}
    payloads = [
        (call.tool_call_id, call.args or {}, schemas.get(call.tool_name))
        for call in response.tool_calls
    ]
    if parameters.output_object is not None:
        text = text_of(response)
        data = text[text.find("{") : text.rfind("}") + 1]  # It may stand in Markdown's fences.
        payloads.append((TEXT, data, parameters.output_object.json_schema))
    readings = {}
    for key, raw, schema in payloads:
        with suppress(ValueError, RecursionError):  # Validation rejects such a response.
            value = json.loads(raw) if isinstance(raw, str) else raw
            if schema and (reading := dict(_read(value, schema, schema.get("$defs", {}), ""))):
                readings[key] = reading
    return readings


def change_between(saved: Reading, current: Reading) -> Change:
    """A field that was added with a default is no change."""
    return Change(
        dropped=[path for path, value in current.items() if value is None and path not in saved],
        defaults=[path for path, value in saved.items() if value not in (None, current.get(path))],
    )


def _read(
    value: Any, schema: Any, definitions: Schema, path: str
) -> Iterator[tuple[str, str | None]]:
    if not isinstance(value, dict | list):
        return
    options = (
        dict(_read_children(value, option, definitions, path))
        for option in _options(value, schema, definitions)
    )
    # Among the members of a union, take the one that ignores the fewest fields.
    best = min(options, key=lambda reading: [*reading.values()].count(None), default={})
    yield from best.items()


def _options(value: Any, schema: Any, definitions: Schema) -> Iterator[Schema]:
    """The members of a union that may take *value*."""
    if not isinstance(schema, dict):
        return
    if "$ref" in schema:
        yield from _options(value, definitions.get(schema["$ref"].rpartition("/")[2]), definitions)
    elif variants := schema.get("anyOf") or schema.get("oneOf"):
        for variant in variants:
            yield from _options(value, variant, definitions)
    elif schema.get("type") == ("array" if isinstance(value, list) else "object"):
        fields = schema.get("properties", {}).items() if isinstance(value, dict) else ()
        schemas = {name: field for name, field in fields if isinstance(field, dict)}
        tags = {name: field["const"] for name, field in schemas.items() if "const" in field}
        if all(value.get(name, tag) == tag for name, tag in tags.items()):
            yield schema


def _read_children(
    value: Any, schema: Schema, definitions: Schema, path: str
) -> Iterator[tuple[str, str | None]]:
    if isinstance(value, list):
        first = iter(schema.get("prefixItems", ()))
        for item in value:
            yield from _read(item, next(first, schema.get("items")), definitions, path)
        return
    fields = schema.get("properties", {})
    others = schema.get("additionalProperties", "properties" not in schema)
    for name, item in value.items():
        if name not in fields and others is False:
            yield path + name, None
        yield from _read(item, fields.get(name, others), definitions, f"{path}{name}.")
    for name, field in fields.items():
        if name not in value and isinstance(field, dict) and "default" in field:
            yield path + name, _serialize_default(field)


def _serialize_default(field: Schema) -> str:
    default = field["default"]
    if isinstance(default, list) and "uniqueItems" in str(field):  # A set has no fixed order.
        default = sorted(default, key=str)
    return json.dumps(default, sort_keys=True, default=str)
