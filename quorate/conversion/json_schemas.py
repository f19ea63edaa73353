"""JSON Schemas of the plain values that stand for annotated types (docs/reference/types.md).

Pydantic describes its JSON, but a plain value is written by its class, or by its model in the
mode `python`. The JSON is sent only if that form is not read back (`Annotation._best_form`).

Import this module only when it is needed, because it imports pydantic.
"""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import Enum, Flag
from math import isfinite
from typing import Any, NoReturn

import pydantic_core
from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaMode, SkipJsonSchema
from pydantic_core import PydanticOmit

from quorate.conversion.annotations import Annotation
from quorate.conversion.dropped_fields import expects_extra_keys
from quorate.conversion.pydantic_types import adapter_of, dump_model
from quorate.conversion.shapes.making import classes_in, shape_of
from quorate.conversion.shapes.members import has_pydantic_fields, is_model, members_of
from quorate.conversion.shapes.records import Record

Schema = dict[str, Any]

UNDESCRIBED = "x-undescribed"  # Its value says why a schema allows any value.
ADJUSTED = "x-adjusted"  # Python may change the value before it checks the bounds within.
TOLERANT = "x-tolerant"  # The class expects fields that it does not declare.
HIDDEN_DEFAULT = "x-hidden-default"

_LIMITS = {"gt": "exclusiveMinimum", "ge": "minimum", "lt": "exclusiveMaximum", "le": "maximum"}
_NO_FORM = "pydantic knows no JSON Schema for it: annotate it with `WithJsonSchema`"
_MISSING = getattr(pydantic_core, "MISSING", ...)  # Older versions lack it.
_CLASSES = ("model", "dataclass", "typed-dict")
_NOTES = "pydantic_js_annotation_functions"
_EXACT_MAX = 2**53  # Above this, a double no longer has every integer.


def json_schemas(
    annotations: Sequence[tuple[Annotation, JsonSchemaMode]],
    is_public: Callable[[type, str, object], bool],
) -> tuple[list[Schema], dict[str, Schema]]:
    """Return a schema for each annotation, and the `$defs` to which they refer.

    The mode is "serialization" for a result, which has all its fields. A type whose plain form is
    unknown gets the keyword `UNDESCRIBED`. If a schema has a format and several types, the first is
    the usual one. *is_public* says whether to show a default, given its class, field and value.
    """
    # Pydantic takes a class and not an instance, so *is_public* must be an attribute of a subclass.
    forms = type("Forms", (_PlainForms,), {"_is_public": staticmethod(is_public)})
    inputs = [(at, mode, _adapter(annotation)) for at, (annotation, mode) in enumerate(annotations)]
    found, shared = TypeAdapter.json_schemas(inputs, schema_generator=forms)
    # `adapter_of` has wrapped each type in a tuple of one item.
    schemas = [found[at, mode]["prefixItems"][0] for at, mode, _ in inputs]
    for schema, (annotation, _) in zip(schemas, annotations, strict=True):
        if not annotation.is_known and annotation.hint is not inspect.Parameter.empty:
            schema[UNDESCRIBED] = f"Quorate does not convert {annotation!r}"
    return schemas, shared.get("$defs", {})


def or_null(schema: Schema) -> Schema:
    """A parameter or a field whose default is None takes None, whatever its annotation says."""
    if allows_anything(schema) or {"type": "null"} in schema.get("anyOf", [schema]):
        return schema
    return {"anyOf": [schema, {"type": "null"}]}


def allows_anything(schema: Schema) -> bool:
    """Whether *schema* says nothing about the type of its values."""
    return not schema.keys() & {"type", "$ref", "anyOf", "oneOf", "enum", "const"}


def _adapter(annotation: Annotation) -> TypeAdapter[Any]:
    hint = annotation.hint if annotation.is_known else Any
    return adapter_of(hint, classes_in(shape_of(hint)))


class _PlainForms(GenerateJsonSchema):
    """Describes the values where Quorate's plain form differs from pydantic's JSON."""

    ignored_warning_kinds = {"skipped-choice", "non-serializable-default"}  # noqa: RUF012

    _owner: Any = None  # The class whose fields are being described, if pydantic has made it.
    _class: Any = None  # The class whose fields are being described, of any kind.
    _is_public: Callable[[type, str, object], bool]

    def generate_inner(self, schema: Any) -> Schema:
        outer = self._owner, self._class
        if schema["type"] in _CLASSES:
            self._class = schema.get("cls")
            self._owner = schema["cls"] if has_pydantic_fields(schema.get("cls", dict)) else None
        try:
            described = super().generate_inner(self._with_serialized_form(_unskipped(schema)))
        finally:
            self._owner, self._class = outer
        if described.get("type") == "string" and "$bytes" in described.get("properties", ()):
            described["type"] = ["string", "object"]  # A model writes encoded text as bytes.
        return described

    def _with_serialized_form(self, schema: Any) -> Any:
        """Return a union of both forms if a user's serializer may or may not write the value."""
        serializer = schema.get("serialization", {})
        if "function" not in serializer or _is_pydantics(serializer["function"]):
            return schema
        serialized, notes = serializer.get("return_schema"), schema.get("metadata", {})
        is_for_json = serializer.get("when_used", "").startswith("json")
        if serialized is None:
            has_hook = notes.get("pydantic_js_functions") and schema["type"] not in _CLASSES
            if has_hook or notes.get(_NOTES):
                return schema
            serialized = _undescribed("its serializer has no return annotation")
        elif self.mode == "serialization" and self._owner and not is_for_json:
            return schema
        bare = {key: value for key, value in schema.items() if key not in ("serialization", "ref")}
        reference = {"ref": schema["ref"]} if "ref" in schema else {}
        return {"type": "union", "choices": [bare, serialized], **reference}

    def model_schema(self, schema: Any) -> Schema:
        return super().model_schema(schema) | _tolerance_of(schema)

    def dataclass_schema(self, schema: Any) -> Schema:
        return super().dataclass_schema(schema) | _tolerance_of(schema)

    def typed_dict_schema(self, schema: Any) -> Schema:
        return super().typed_dict_schema(schema) | _tolerance_of(schema)

    def model_fields_schema(self, schema: Any) -> Schema:
        fields = {name: self._as_sent(name, field) for name, field in schema["fields"].items()}
        return super().model_fields_schema(schema | {"fields": fields})

    def dataclass_args_schema(self, schema: Any) -> Schema:
        is_result = self.mode == "serialization"
        kept = [field for field in schema["fields"] if not (is_result and field.get("init_only"))]
        fields = [self._as_sent(field["name"], field) for field in kept]
        return super().dataclass_args_schema(schema | {"fields": fields})

    def _mark_public(self, name: str, field: Any) -> Any:
        inner = field["schema"]
        if "default" in inner and self._is_public(self._class, name, inner["default"]):
            return field | {"schema": inner | {"is_public": True}}
        return field

    def _as_sent(self, name: str, field: Any) -> Any:
        """Mark a public default, and choose the alias that `Record.trimmed` writes."""
        field = self._mark_public(name, field)
        if self.mode == "serialization" or not (self._owner and field.get("validation_alias")):
            return field
        member = next((item for item in members_of(self._owner) if item.name == name), None)
        if member is None:
            return field
        key, *rest = (member.written_as,) if member.written_as in member.keys else member.path
        if rest:
            inner, original = _undescribed("it is read by an `AliasPath`"), field["schema"]
            optional = {"type": "default", "schema": inner}
            field = field | {"schema": optional if original["type"] == "default" else inner}
        return field | {"validation_alias": key}

    def tagged_union_schema(self, schema: Any) -> Schema:
        """The union needs its tag, also if the classes have defaults for it."""
        described = super().tagged_union_schema(schema)
        keyword = "oneOf" if "discriminator" in described else "anyOf"
        options = [self._tagged(part, schema["discriminator"]) for part in described.pop("oneOf")]
        return {keyword: options, **described}

    def _tagged(self, option: Schema, discriminator: Any) -> Schema:
        """Make the tag a required field of *option*, or of each option of a nested union."""
        if keywords := option.keys() & {"oneOf", "anyOf"}:
            keyword = next(iter(keywords))
            return option | {keyword: [self._tagged(sub, discriminator) for sub in option[keyword]]}
        if "$ref" not in option:
            return option
        fields = (self.get_schema_from_definitions(option["$ref"]) or {}).get("properties", {})
        if callable(discriminator):
            tags = [name for name, field in fields.items() if "const" in field]
        elif isinstance(discriminator, str):
            tags = [discriminator]
        else:  # The field's name, and its alias.
            tags = discriminator[-1]
        tags = [tag for tag in tags if tag in fields or not fields]
        return option | {"required": [*option.get("required", ()), *tags]} if tags else option

    def function_plain_schema(self, schema: Any) -> Schema:
        reason = "its `PlainValidator` has no `json_schema_input_type`"
        return super().function_plain_schema(schema) or {UNDESCRIBED: reason}

    def function_before_schema(self, schema: Any) -> Schema:
        return super().function_before_schema(schema) | _adjustment_by(schema)

    def function_wrap_schema(self, schema: Any) -> Schema:
        return super().function_wrap_schema(schema) | _adjustment_by(schema)

    def function_after_schema(self, schema: Any) -> Schema:
        """Pydantic checks a bound after a validator in a validator too, so pass the mark on."""
        is_bound = not _adjustment_by(schema)
        mark = _adjustment_by(schema["schema"]) if is_bound else {}
        return super().function_after_schema(schema) | mark

    def chain_schema(self, schema: Any) -> Schema:
        return super().chain_schema(schema) | _adjustment_by(schema["steps"][0])

    def str_schema(self, schema: Any) -> Schema:
        described = super().str_schema(schema)
        if getattr(schema.get("pattern"), "flags", re.UNICODE) != re.UNICODE:
            del described["pattern"]  # Its text lacks its flags.
        is_stripped = schema.get("strip_whitespace", self._config.str_strip_whitespace)
        return described | ({ADJUSTED: True} if is_stripped else {})

    def json_schema(self, schema: Any) -> Schema:  # noqa: ARG002
        return {"type": "string", "contentMediaType": "application/json"}

    # These do not depend on a model's settings for JSON.

    def datetime_schema(self, schema: Any) -> Schema:
        zone = schema.get("tz_constraint")
        offset = {} if zone is None else {"x-has-offset": zone != "naive"}
        return {"type": "string", "format": "date-time", **offset}

    def date_schema(self, schema: Any) -> Schema:  # noqa: ARG002
        return {"type": "string", "format": "date"}

    def time_schema(self, schema: Any) -> Schema:  # noqa: ARG002
        return {"type": "string", "format": "time"}

    def timedelta_schema(self, schema: Any) -> Schema:  # noqa: ARG002
        return {"type": ["string", "number"], "format": "duration"}

    def bytes_schema(self, schema: Any) -> Schema:
        content = {"$bytes": {"type": "string", "contentEncoding": "base64"}}
        described: Schema = {"type": "object", "format": "bytes"}
        described |= {"properties": content, "required": ["$bytes"]}
        self.update_with_validations(described, schema, self.ValidationsMapping.bytes)
        return described

    def decimal_schema(self, schema: Any) -> Schema:
        """A number is sent as it is, such as the 0 of an empty `sum`."""
        form = "decimal-or-special" if schema.get("allow_inf_nan") else "decimal"
        described: Schema = {"type": ["string", "number"], "format": form}
        for name, keyword in (_LIMITS | {"multiple_of": "multipleOf"}).items():
            if name in schema and isfinite(schema[name]):
                described[keyword] = float(schema[name])
        digits = {"max_digits": "x-max-digits", "decimal_places": "x-decimal-places"}
        self.update_with_validations(described, schema, digits)
        return described

    def int_schema(self, schema: Any) -> Schema:
        bounds = (schema.get(name) or 0 for name in _LIMITS)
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
        choices = [key["const"]] if "const" in key else key.get("enum")
        if choices:
            texts = [value if isinstance(value, str) else json.dumps(value) for value in choices]
            described["propertyNames"] = {"enum": texts}
        elif key.get("type") == "integer":
            described["propertyNames"] = {"format": "integer", "pattern": "^-?[0-9]+$"}
        elif key.get("type") != "string":
            described.pop("propertyNames", None)
        return described

    def default_schema(self, schema: Any) -> Schema:
        """Show a default only if its JSON is exact and stable, and if it is public."""
        described = super().default_schema(schema)
        default = described.get("default")
        if type(default) is float and not isfinite(default):  # JSON has no infinity.
            del described["default"]
        elif isinstance(default, list | dict):
            del described["default"]
            with suppress(TypeError, ValueError):
                if _is_constant(dump_model(schema["default"])):
                    described["default"] = default
        # Pydantic shows no default for a factory, but these always give the same empty value.
        if (factory := schema.get("default_factory")) in (list, set, frozenset, tuple, dict):
            default = {} if factory is dict else []
        elif self.mode == "validation" and is_model(factory):
            default = {}
        if default in ([], {}):
            described["default"] = default
        if "default" in schema and schema["default"] is None:
            described.pop("default", None)
            described = or_null(described) | {"default": None}
        is_public = schema.get("is_public") or "const" in described
        if schema.get("default", _MISSING) is not _MISSING and not is_public:
            described.pop("default", None)
            described[HIDDEN_DEFAULT] = True
        return described

    def field_is_required(self, field: Any, total: bool) -> bool:
        if self.mode != "serialization" or field["type"] == "typed-dict-field":
            return super().field_is_required(field, total)
        if field.get("serialization_exclude_if") or field["schema"].get("default") is _MISSING:
            return False
        # An ordinary dataclass is written without its aliases, if those fields have their defaults.
        may_lack_alias = not self._owner and field.get("serialization_alias")
        return not may_lack_alias or field["schema"]["type"] != "default"

    def field_title_should_be_set(self, schema: Any) -> bool:  # noqa: ARG002
        return False

    def computed_field_schema(self, schema: Any) -> NoReturn:  # noqa: ARG002
        raise PydanticOmit

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> Schema:  # noqa: ARG002
        return {UNDESCRIBED: _NO_FORM}


def _tolerance_of(schema: Any) -> Schema:
    shape = shape_of(schema.get("cls") or Any)
    return {TOLERANT: True} if isinstance(shape, Record) and expects_extra_keys(shape) else {}


def _adjustment_by(schema: Any) -> Schema:
    """The keyword `ADJUSTED`, if *schema* is a validator of the user's. Otherwise empty."""
    is_users = "function" in schema and not _is_pydantics(schema["function"]["function"])
    return {ADJUSTED: True} if is_users else {}


def _is_constant(value: Any) -> bool:
    """Whether its JSON is exact, and the same in each run, unlike a set's order or a new id."""
    if isinstance(value, list | tuple | dict):
        return all(map(_is_constant, value.values() if isinstance(value, dict) else value))
    if isinstance(value, int | float):
        return abs(value) < _EXACT_MAX
    return value is None or isinstance(value, str | Decimal | Enum)


def _undescribed(reason: str) -> Any:
    return {"type": "any", "metadata": {"pydantic_js_updates": {UNDESCRIBED: reason}}}


def _unskipped(schema: Any) -> Any:
    """`SkipJsonSchema` hides a field or an option from the docs, but its value is still sent."""
    notes = schema.get("metadata", {}).get(_NOTES)
    if not notes:
        return schema
    kept = [note for note in notes if type(getattr(note, "__self__", None)) is not SkipJsonSchema]
    return schema | {"metadata": schema["metadata"] | {_NOTES: kept}}


def _is_pydantics(function: Callable[..., Any]) -> bool:
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return module.partition(".")[0] in ("pydantic", "pydantic_core", "pydantic_extra_types")
