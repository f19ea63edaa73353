"""JSON Schemas of the plain values that stand for annotated types (docs/reference/types.md).

Import this module only when it is needed, because it imports pydantic.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from enum import Flag
from math import isfinite
from typing import Any, NoReturn

from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode
from pydantic_core import PydanticOmit

from quorate.gateway.conversion.annotations import Annotation
from quorate.gateway.conversion.pydantic_types import adapter_of
from quorate.gateway.conversion.shapes.making import classes_in, shape_of

Schema = dict[str, Any]

_EXACT_MAX = 2**53  # Above this, a double no longer has every integer.


def json_schemas(
    annotations: Sequence[tuple[Annotation, JsonSchemaMode]],
) -> tuple[list[Schema], dict[str, Schema]]:
    """Return a schema for each annotation, and the `$defs` to which they refer.

    The mode is "serialization" for a result, which has all its fields. A type that Quorate does not
    convert gets the empty schema, which allows any value.
    """
    inputs = [(at, mode, _adapter(each)) for at, (each, mode) in enumerate(annotations)]
    found, shared = TypeAdapter.json_schemas(inputs, schema_generator=_PlainForms)
    schemas = [found[at, mode]["prefixItems"][0] for at, mode, _ in inputs]
    return schemas, shared.get("$defs", {})


def _adapter(annotation: Annotation) -> TypeAdapter[Any]:
    hint = annotation.hint if annotation.is_known else Any
    return adapter_of(hint, classes_in(shape_of(hint)))


class _PlainForms(GenerateJsonSchema):
    """Describes the values where Quorate's plain form differs from pydantic's JSON."""

    ignored_warning_kinds = {"skipped-choice", "non-serializable-default"}  # noqa: RUF012

    def bytes_schema(self, schema: Any) -> Schema:  # noqa: ARG002
        content = {"$bytes": {"type": "string", "contentEncoding": "base64"}}
        return {"type": "object", "format": "bytes", "properties": content, "required": ["$bytes"]}

    def decimal_schema(self, schema: Any) -> Schema:  # noqa: ARG002
        return {"type": "string", "format": "decimal"}

    def int_schema(self, schema: Any) -> Schema:
        bounds = (schema.get(name) or 0 for name in ("lt", "le", "gt", "ge"))
        is_wide = any(abs(bound) > _EXACT_MAX for bound in bounds)
        return super().int_schema(schema) | ({"format": "int64"} if is_wide else {})

    def enum_schema(self, schema: Any) -> Schema:
        described = super().enum_schema(schema)
        if issubclass(schema["cls"], Flag):  # It lists the members, but not their combinations.
            del described["enum"]
        return described

    def dict_schema(self, schema: Any) -> Schema:
        """A key travels as text, also if it is a number."""
        described = super().dict_schema(schema)
        if "keys_schema" not in schema:
            return described
        key = self.generate_inner(schema["keys_schema"])
        if "$ref" in key:
            key = self.get_schema_from_definitions(key["$ref"]) or {}
        if choices := [key["const"]] if "const" in key else key.get("enum"):
            texts = [each if isinstance(each, str) else json.dumps(each) for each in choices]
            described["propertyNames"] = {"enum": texts}
        elif key.get("type") == "integer":
            described["propertyNames"] = {"format": "integer", "pattern": "^-?[0-9]+$"}
        return described

    def default_schema(self, schema: Any) -> Schema:
        described = super().default_schema(schema)
        default = described.get("default")
        # A set's order would differ from run to run, and JSON has no infinity.
        if isinstance(default, list | dict) or (type(default) is float and not isfinite(default)):
            del described["default"]
        return described

    def field_is_required(self, field: Any, total: bool) -> bool:
        is_complete = self.mode == "serialization" and field["type"] != "typed-dict-field"
        return is_complete or super().field_is_required(field, total)

    def field_title_should_be_set(self, schema: Any) -> bool:  # noqa: ARG002
        return False

    def computed_field_schema(self, schema: Any) -> NoReturn:  # noqa: ARG002
        raise PydanticOmit

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> Schema:  # noqa: ARG002
        return {}
