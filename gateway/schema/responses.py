"""What handlers return, and the JSON Schema of it.

A response is one of `quorate/protocol/types`, so mypy checks each handler against the type that
`/openapi.json` describes and the client returns. Nothing is checked at run time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NotRequired,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from msgspec import Struct

from quorate.base.values import payloads
from quorate.protocol.types.values import Keywords, MaybeLarge, Named
from quorate.protocol.validation.field_types import Schema
from quorate.protocol.wire.encoding import Stored

T_co = TypeVar("T_co", covariant=True)


class Reply(Struct, Generic[T_co], frozen=True):
    """A handler's response. Its value is encoded in the client's format."""

    value: T_co
    status: int = 200
    headers: Mapping[str, str] = {}


def stored(payload: bytes | None, content_type: str | None) -> Stored | None:
    """A result or a progress report, if the task has one."""
    if payload is None or (format_ := payloads.format_of(content_type)) is None:
        return None
    return Stored(payload, format_)


def add_unset(response: Any, content_type: str | None) -> None:
    """Add what the content type of a result says about its unset fields."""
    if unset := payloads.unset_of(content_type):
        response["result_unset"] = unset


def leave_out(response: Any, name: str, size: int) -> None:
    """Replace a large value by its *size*. As null, it would pass for the value itself."""
    del response[name]
    response[f"{name}_bytes"] = size


def name_of(response: Any) -> str:
    """The name of a response type in `/openapi.json`: its name in `quorate.types`."""
    if is_typeddict(response):
        return str(response.__name__)
    return next(note.name for note in get_args(response) if isinstance(note, Named))


def reference_to(response: Any) -> Schema:
    """A reference to a response type in `/openapi.json`."""
    return {"$ref": f"#/components/schemas/{name_of(response)}"}


def schema_of(response: Any, named: Collection[Any] = ()) -> Schema:
    """The JSON Schema (2020-12) of a type. It refers to inner types that are in *named*.

    A union of objects becomes one object, in which only the fields that all of them require are
    required. If they differ in the type of a field, the last object must have the widest type.
    """
    origin, arguments = get_origin(response), get_args(response)
    if origin is Annotated:
        return _annotated(schema_of(arguments[0], named), arguments[1:])
    if is_typeddict(response):
        return _object([response], named)
    if origin in (Union, UnionType):
        if all(map(is_typeddict, arguments)):
            return _object(arguments, named)
        return {"anyOf": [_inner(option, named) for option in arguments]}
    if origin is Literal:
        return {"const": True} if arguments == (True,) else {"type": "string", "enum": [*arguments]}
    if origin in (list, Sequence):
        return {"type": "array", "items": _inner(arguments[0], named)}
    if origin in (dict, Mapping):
        values = _inner(arguments[1], named)
        return {"type": "object", "additionalProperties": values} if values else {"type": "object"}
    return {} if response in (object, Any) else {"type": _JSON_TYPES[response]}


_JSON_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", NoneType: "null"}


def _inner(type_: Any, named: Collection[Any]) -> Schema:
    return reference_to(type_) if type_ in named else schema_of(type_, named)


def _annotated(schema: Schema, annotations: Iterable[object]) -> Schema:
    for annotation in annotations:
        if isinstance(annotation, Keywords):
            schema = {**schema, **annotation.keywords}
        elif isinstance(annotation, str):
            schema = {**schema, "description": annotation}
    return schema


def _object(forms: Sequence[Any], named: Collection[Any]) -> Schema:
    properties: dict[str, Schema] = {}
    required: list[str] = []
    for form in forms:
        for name, type_ in get_type_hints(form, include_extras=True).items():
            is_optional = get_origin(type_) is NotRequired
            properties[name] = _inner(get_args(type_)[0] if is_optional else type_, named)
            if not (is_optional or type_ == MaybeLarge):
                required.append(name)
    in_all = [name for name in properties if required.count(name) == len(forms)]
    return {"type": "object", "properties": properties} | ({"required": in_all} if in_all else {})
