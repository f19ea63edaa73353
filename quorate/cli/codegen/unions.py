"""Finds classes of a union that the same JSON object fits, so that Python would take the first.

A *tag* is a field whose fixed values (a `Literal` or an enum) tell two such classes apart.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import combinations
from typing import Any

from quorate.conversion.json_schemas import Schema

TAGS = "x-tags"


def mark_tags(schema: Any, definitions: Mapping[str, Schema]) -> Iterator[tuple[str, str]]:
    """Add `TAGS` to the options that differ only in a tag. Yield the pairs that lack a tag.

    It changes *schema* in place, as the caller iterates.
    """
    if isinstance(schema, list | dict):
        for part in schema.values() if isinstance(schema, dict) else schema:
            yield from mark_tags(part, definitions)
    if not isinstance(schema, dict) or not isinstance(schema.get("anyOf"), list):
        return
    options = [(option, definitions.get(_name(option), {})) for option in schema["anyOf"]]
    classes = [(option, definition) for option, definition in options if "properties" in definition]
    for (first, first_class), (later, later_class) in combinations(classes, 2):
        ours, theirs = first_class["properties"], later_class["properties"]
        parts = (first, first_class, later, later_class)
        needed = {key for part in parts for key in part.get("required", ())}
        if not all(k in ours and k in theirs and _overlap(ours[k], theirs[k]) for k in needed):
            continue  # A required field tells the two apart.
        shared = [key for key in theirs if key in ours and _choices(theirs[key])]
        if tags := [key for key in shared if not _overlap(ours[key], theirs[key])]:
            for option in (first, later):  # For `tsc`, a missing tag would fit an unmarked one.
                option[TAGS] = sorted({*option.get(TAGS, ()), tags[0]})
        else:
            yield _name(first), _name(later)


def _name(option: Schema) -> str:
    return str(option.get("$ref", "")).rpartition("/")[2]


def _choices(schema: Schema) -> list[Any]:
    return [schema["const"]] if "const" in schema else list(schema.get("enum", ()))


def _overlap(one: Schema, other: Schema) -> bool:
    """Whether some value may fit both schemas."""
    if _choices(one) and _choices(other):
        return any(choice in _choices(other) for choice in _choices(one))
    shared = one.keys() & other.keys() & {"type", "format", "$ref", "items"}
    kinds = {str(schema.get("type")) for schema in (one, other)}
    return kinds == {"integer", "number"} or all(one[key] == other[key] for key in shared)
