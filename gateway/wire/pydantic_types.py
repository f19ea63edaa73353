"""Convert values to annotated types, and objects to plain values, with pydantic.

Import this module only when a value needs it, because the import takes a tenth of a second.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable
from types import GenericAlias, UnionType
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

import typing_extensions
from pydantic import AfterValidator, ConfigDict, TypeAdapter, ValidationError

_ANYTHING: TypeAdapter[Any] = TypeAdapter(Any)
_CONFIG = ConfigDict(coerce_numbers_to_str=True)


def converter(hint: Any) -> Callable[[object], Any]:
    """Return the function that converts a plain value to the type *hint*.

    The function raises ValueError with the reason if the value does not fit.

    Raises:
        Exception: pydantic does not support the type.
    """
    # Wrap the type in a tuple. Pydantic accepts the argument `config` for a tuple, but not for a
    # class that can have its own config, such as a dataclass.
    hints: Any = tuple[_supported(hint)]  # type: ignore[misc]
    adapter: TypeAdapter[Any] = TypeAdapter(hints, config=_CONFIG)

    def convert(value: object) -> Any:
        try:
            return adapter.validate_python((value,))[0]
        except ValidationError as error:
            raise ValueError(_reason(error)) from None
        except Exception as error:  # The user's class may raise any exception.
            raise ValueError(f"{type(error).__name__}: {error}") from error

    return convert


def dump_model(value: object) -> Any:
    """Convert a pydantic object to dicts and lists, which may still contain dates or bytes."""
    try:
        return _ANYTHING.dump_python(value, by_alias=True, round_trip=True)
    except TypeError:  # A set of models cannot become a set of dicts.
        return _ANYTHING.dump_python(value, mode="json", by_alias=True, round_trip=True)


def dump_simple(value: object) -> Any:
    """Return the JSON form of a date, decimal, UUID, path, or the like.

    Raises:
        ValueError: the value has no JSON form.
    """
    return _ANYTHING.dump_python(value, mode="json")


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
    if is_typeddict(hint) and sys.version_info < (3, 12):
        return _with_extensions(hint)
    numpy = sys.modules.get("numpy")
    if numpy is not None and isinstance(hint, type) and issubclass(hint, numpy.generic):
        return Annotated[Any, AfterValidator(hint)]
    return hint


def _with_extensions(hint: Any) -> Any:
    """Return the same TypedDict from `typing_extensions`, as pydantic demands in Python 3.11."""
    members = {
        name: Required[member] if name in hint.__required_keys__ else NotRequired[member]
        for name, member in get_type_hints(hint, include_extras=False).items()
    }
    return typing_extensions.TypedDict(hint.__name__, members)  # type: ignore[operator]


def _reason(error: ValidationError) -> str:
    """Return pydantic's first error message, with the path to the invalid part of the value."""
    first = error.errors(include_url=False, include_context=False)[0]
    # Skip the first item of the path, which is the index in our wrapper tuple.
    place = ".".join(map(str, first["loc"][1:]))
    return f"{place}: {first['msg']}" if place else first["msg"]
