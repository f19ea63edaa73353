"""What handlers return, and the JSON Schema of it.

A response is a `TypedDict`, so mypy checks each handler against the type that `/openapi.json`
describes. Nothing is checked at run time. In `Annotated`, a string describes the field.

Times are RFC 3339 in UTC with milliseconds, durations are seconds, fractions are plain numbers.
Fields that do not apply to an object are null, not absent.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NotRequired,
    TypedDict,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from msgspec import Struct

from quorate.cluster.state_machine.model import TaskStatus
from quorate.gateway.validation.field_types import Schema
from quorate.gateway.wire.encoding import Stored

T_co = TypeVar("T_co", covariant=True)


class Reply(Struct, Generic[T_co], frozen=True):
    """A handler's response. Its value is encoded in the client's format."""

    value: T_co
    status: int = 200
    headers: Mapping[str, str] = {}


class Keywords:
    """In `Annotated`: keywords to add to the schema of the type."""

    def __init__(self, **keywords: object) -> None:
        self.keywords = keywords


class Named(NamedTuple):
    """In `Annotated`: the name in `/openapi.json` of a response that is a union of objects."""

    name: str


def one_of(choices: Iterable[Enum | str]) -> Keywords:
    """In `Annotated`: the strings that a field can have."""
    return Keywords(enum=[each.value if isinstance(each, Enum) else each for each in choices])


Id = Annotated[str, Keywords(format="uuid")]
Time = Annotated[str, Keywords(format="date-time")]
Count = Annotated[int, Keywords(minimum=0)]
Seconds = Annotated[float, Keywords(minimum=0)]
LeaseToken = Annotated[int, Keywords(minimum=1)]
ClusterTime = Annotated[int, "Cluster time, in milliseconds."]
Cursor = Annotated[str | None, "Cursor of the next page; null on the last page."]
LargeSize = Annotated[
    Count,
    "Only for a value over 1 MiB, which is shown as null: see `/tasks/{id}/data` and `/result`.",
]
Status = Annotated[str, one_of(TaskStatus)]


class SuccessResponse(TypedDict):
    success: Literal[True]


def stored(
    payload: bytes | None, content_type: str | None, large_size: int | None = None
) -> Stored | None:
    """A result or a progress report, if the task has one. None if it is large."""
    if payload is None or content_type is None or large_size:
        return None
    return Stored(payload, content_type)


def name_of(response: Any) -> str:
    """The name of a response type in `/openapi.json`: `Limit` for `LimitResponse`."""
    if is_typeddict(response):
        return str(response.__name__).removesuffix("Response")
    return next(each.name for each in get_args(response) if isinstance(each, Named))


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
        return _union(arguments, named)
    if origin is Literal:
        return {"const": True} if arguments == (True,) else {"enum": list(arguments)}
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
    for each in annotations:
        if isinstance(each, Keywords):
            schema = {**schema, **each.keywords}
        elif isinstance(each, str):
            schema = {**schema, "description": each}
    return schema


def _object(forms: Sequence[Any], named: Collection[Any]) -> Schema:
    properties: dict[str, Schema] = {}
    required: list[str] = []
    for form in forms:
        for name, type_ in get_type_hints(form, include_extras=True).items():
            is_optional = get_origin(type_) is NotRequired
            properties[name] = _inner(get_args(type_)[0] if is_optional else type_, named)
            required += [] if is_optional else [name]
    in_all = [name for name in properties if required.count(name) == len(forms)]
    return {"type": "object", "properties": properties} | ({"required": in_all} if in_all else {})


def _union(types: Sequence[Any], named: Collection[Any]) -> Schema:
    """Any of *types*. If there are literals, null is listed with them."""
    values = [value for each in types if get_origin(each) is Literal for value in get_args(each)]
    if not values:
        return {"anyOf": [_inner(each, named) for each in types]}
    listed: Schema = {"enum": [*values, None] if NoneType in types else values}
    others = [each for each in types if each is not NoneType and get_origin(each) is not Literal]
    return {"anyOf": [listed, *(_inner(each, named) for each in others)]} if others else listed
