"""Convert values to annotated types, and objects to plain values, with pydantic.

Import this module only when a value needs it, because the import takes a tenth of a second.
"""

from __future__ import annotations

import json
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence, Set
from functools import cache, lru_cache
from types import GenericAlias, SimpleNamespace, UnionType
from typing import (
    Annotated,
    Any,
    NotRequired,
    Required,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

import msgpack
import typing_extensions
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    EncodedBytes,
    EncodedStr,
    GetCoreSchemaHandler,
    PlainValidator,
    StringConstraints,
    TypeAdapter,
    ValidationError,
    WrapValidator,
)

from quorate.conversion.encryption.places import entries_of
from quorate.conversion.hints import modules_of, with_missing_names
from quorate.conversion.shapes.members import members_of

_ANYTHING: TypeAdapter[Any] = TypeAdapter(Any)
_dump = _ANYTHING.serializer.to_python  # The same as `dump_python`, which takes twice as long.
_CONFIG = ConfigDict(coerce_numbers_to_str=True)
_SCHEMA_HOOK = "__get_pydantic_core_schema__"
_CHANGING = (
    AfterValidator, BeforeValidator, PlainValidator, WrapValidator,
    StringConstraints, EncodedBytes, EncodedStr,
)  # fmt: skip


def converter(adapter: TypeAdapter[Any]) -> Callable[[object], Any]:
    """Return the function that converts a plain value with an adapter from `adapter_of`.

    The function raises ValueError with the reason if the value does not fit.
    """
    validate = adapter.validator.validate_python

    def convert(value: object) -> Any:
        try:
            try:
                return validate((value,))[0]
            except ValidationError as error:
                return _despite_strictness(adapter, value, error)
        except ValidationError as error:
            raise ValueError(_reason(error)) from None
        except Exception as error:  # The user's class may raise any exception.
            raise ValueError(f"{type(error).__name__}: {error}") from error

    return convert


def changes_values(note: object) -> bool:
    """Whether this part of an `Annotated` type is meant to change the value that it gets."""
    return isinstance(note, _CHANGING)


def has_pydantics_equality(model: type) -> bool:
    """Whether `==` compares the classes, all fields and the private attributes."""
    return getattr(model, "__eq__", None) is BaseModel.__eq__


def dump_model(value: object) -> Any:
    """Convert a pydantic object to dicts and lists, which may still contain dates or bytes."""
    try:
        return _dump(value, by_alias=True, round_trip=True)
    except TypeError:  # A set of models cannot become a set of dicts.
        _refuse_iterators(value)
        return _dump(value, mode="json", by_alias=True, round_trip=True)


def json_form(adapter: TypeAdapter[Any], value: object) -> Any:
    """What pydantic writes as JSON with an adapter from `adapter_of`. It may raise any error."""
    _refuse_iterators(value)
    dump = adapter.serializer.to_python
    return dump((value,), mode="json", by_alias=True, round_trip=True, warnings=False)[0]


def _refuse_iterators(value: object) -> None:
    """For JSON, pydantic reads each iterator to its end, which may never come."""
    queue, seen = [value], {id(value)}
    for item in queue:
        if isinstance(item, Iterator):
            raise TypeError("an iterator cannot be converted to JSON")
        is_collection = isinstance(item, list | tuple | Set | deque)
        parts: Any = item if is_collection else (part for _, part in entries_of(item))
        new = {id(part): part for part in parts if id(part) not in seen}
        seen.update(new)
        queue += new.values()


def dump_by_class(value: Any) -> Any:
    """The JSON form that pydantic knows for the class of *value*, such as a `ZoneInfo`'s name.

    Raises:
        ValueError: there is none, or pydantic does not read it back equal.
    """
    try:
        data = json_form(_adapter_of_class(value.__class__), value)
        if value == read_by_class(value.__class__, data):
            return data
    except Exception as error:  # The user's class may raise any error.
        raise ValueError("pydantic cannot write it") from error
    raise ValueError("pydantic does not read it back")


def read_by_class(kind: type, data: Any) -> Any:
    """Undo `dump_by_class`. It may raise any error."""
    return converter(_adapter_of_class(kind))(data)


@lru_cache(maxsize=1024)
def _adapter_of_class(kind: type) -> TypeAdapter[Any]:
    return adapter_of(kind, [kind])


def has_serializers(schema: Any) -> bool:
    """Whether a core schema customizes what pydantic dumps, apart from a model's aliases."""
    return _has_node(schema, _changes_dump)


def has_validators(schema: Any) -> bool:
    """Whether a core schema calls Python code that could change what pydantic reads."""
    return _has_node(schema, _calls_code)


def _has_node(schema: Any, matches: Callable[[dict[str, Any]], bool]) -> bool:
    queue = [schema]
    for node in queue:  # The list grows.
        if type(node) is list or type(node) is tuple:
            queue += node
        elif type(node) is dict and type(node.get("type")) is not str:  # Such as fields by name.
            queue += node.values()
        elif type(node) is dict:
            if matches(node):
                return True
            queue += [part for key, part in node.items() if key not in ("default", "metadata")]
    return type(schema) is not dict  # It is a placeholder until the class is fully defined.


def _calls_code(schema: dict[str, Any]) -> bool:
    has_hook = schema.get("post_init") or schema.get("custom_init")
    return bool(has_hook or schema["type"].startswith("function-"))


def _changes_dump(schema: dict[str, Any]) -> bool:
    options = {key for key, part in schema.items() if key.startswith("serialization") and part}
    allowed = {"serialization_alias"} if schema["type"] == "model-field" else set()
    return schema["type"] == "json" or not options <= allowed


def dump_simple(value: object) -> Any:
    """Return the JSON form of a date, decimal, UUID, path, or the like.

    Raises:
        ValueError: the value has no JSON form.
    """
    return _dump(value, mode="json")


def adapter_of(hint: Any, inner: Sequence[type]) -> TypeAdapter[Any]:
    """Return the adapter for a tuple with one item of the type *hint*.

    *inner* are the classes with fields that occur in the type.

    Raises:
        Exception: pydantic does not support the type.
    """
    if sys.version_info < (3, 12):
        for kind in filter(is_typeddict, inner):
            if not hasattr(kind, _SCHEMA_HOOK):
                setattr(kind, _SCHEMA_HOOK, _schema_of_typed_dict)
    # Wrap the type in a tuple. Pydantic accepts the argument `config` for a tuple, but not for a
    # class that can have its own config, such as a dataclass.
    hints: Any = tuple[_supported(hint)]  # type: ignore[misc]
    adapter: TypeAdapter[Any] = TypeAdapter(hints, config=_CONFIG)
    # If a name is undefined, pydantic 2.10 and later raise no error until the first value.
    if not getattr(adapter, "pydantic_complete", True):
        modules = [module for kind in inner for module in modules_of(kind)]
        with_missing_names(lambda names: adapter.rebuild(_types_namespace=names), modules)
    return adapter


def _despite_strictness(adapter: TypeAdapter[Any], value: object, error: ValidationError) -> Any:
    """Read a value that a strict type has refused, such as a string for a `date`.

    In JSON, strict types accept the plain forms of their values and nothing else.
    """
    # Strictness causes errors such as `date_type` and `is_instance_of`.
    if not any(detail["type"].endswith(("_type", "_of")) for detail in error.errors()):
        raise error
    try:
        # JSON would undo the choice of an `IntEnum` or a `StrEnum` that a shape has put in.
        msgpack.packb(value, strict_types=True)
        text = json.dumps([value], allow_nan=False)
    except (TypeError, ValueError, OverflowError):  # It has bytes, for example.
        return adapter.validate_python((value,), strict=False)[0]
    try:
        return adapter.validate_json(text)[0]
    except ValidationError as in_json:
        # If JSON has cured the first error, that one was only strictness and would mislead.
        place = error.errors()[0]["loc"]
        is_same = any(detail["loc"] == place for detail in in_json.errors())
        raise (error if is_same else in_json) from None
    except NotImplementedError:  # The type cannot be read from JSON.
        raise error from None


def _supported(hint: Any) -> Any:
    """Replace types that pydantic does not support, or converts to something unsuitable."""
    origin, arguments = get_origin(hint), get_args(hint)
    if (origin or hint) in (Iterable, Collection):
        # Pydantic would convert the value to a generator, which can be read only a single time.
        return list[arguments[0]] if arguments else list  # type: ignore[valid-type]
    if origin in (Union, UnionType):
        return Union[tuple(map(_supported, arguments))]  # noqa: UP007 - `|` cannot join a tuple.
    if type(hint) is GenericAlias:  # Such as `list[Iterable[int]]`.
        return GenericAlias(origin, tuple(map(_supported, arguments)))
    numpy = sys.modules.get("numpy")
    if numpy is not None and isinstance(hint, type) and issubclass(hint, numpy.generic):
        return Annotated[Any, AfterValidator(hint)]
    return hint


def _schema_of_typed_dict(hint: Any, handler: GetCoreSchemaHandler) -> Any:
    """Pydantic's hook for a TypedDict of `typing`, which it refuses in Python 3.11.

    Only a hook on the class also reaches a TypedDict that is a field of a dataclass.
    """
    return handler.generate_schema(_with_extensions(hint))


@cache  # A TypedDict that contains itself must find the same class again.
def _with_extensions(hint: Any) -> Any:
    """Return the same TypedDict from `typing_extensions`."""
    members = members_of(hint)
    annotations = {member.name: member.hint for member in members}
    hints = get_type_hints(SimpleNamespace(__annotations__=annotations))
    fields = {
        member.name: (Required if member.is_required else NotRequired)[hints[member.name]]
        for member in members
    }
    return typing_extensions.TypedDict(hint.__name__, fields)  # type: ignore[operator]


def _reason(error: ValidationError) -> str:
    """Return pydantic's first error message, with the path to the invalid part of the value."""
    first = error.errors(include_url=False, include_context=False)[0]
    if first["type"] == "date_from_datetime_inexact":
        first["msg"] = "it has a time of day: send its date(), or annotate it with datetime"
    # Skip the first item of the path, which is the index in our wrapper tuple.
    place = ".".join(map(str, first["loc"][1:]))
    return f"{place}: {first['msg']}" if place else first["msg"]
