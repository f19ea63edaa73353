"""Convert common Python values to types that JSON and msgpack support.

`annotations.py` converts them back. Values that msgpack itself supports need no conversion.
"""

from __future__ import annotations

import base64
import json
import re
import sys
from collections import deque
from collections.abc import (
    AsyncIterator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Set,
    ValuesView,
)
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import fields, is_dataclass
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from operator import attrgetter
from pathlib import WindowsPath
from types import NoneType
from typing import Any, NoReturn
from uuid import UUID

import msgpack

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.conversion.encryption.places import NOWHERE, encrypted_fields, is_in_use
from quorate.conversion.placeholders import Placeholder
from quorate.conversion.shapes.members import has_members
from quorate.conversion.sizes import check_size

# What msgpack itself supports.
_PLAIN = (NoneType, int, float, str, bytes, bytearray, memoryview, list, tuple, dict)
_STEPS_MAX = 32
# The `to_dict` of pandas keeps NaN and NaT, and that of polars keeps its Series.
_FOR_TABLES = "send the bytes of a Parquet file, as docs/reference/types.md#data-frames shows"
_BYTES_TAG = re.compile(r"\$+bytes")

# Whether the caller encrypts the fields that are annotated so. Otherwise they have no plain form.
will_encrypt: ContextVar[bool] = ContextVar("quorate.will_encrypt", default=False)


class Ambiguous(ValueError):
    """Text could mean several values."""


def plain(value: object) -> Any:
    """Convert *value* to None, bools, numbers, strings, bytes, lists and dicts with string keys.

    Raises:
        TypeError, ValueError, OverflowError: a part of *value* cannot be converted.
    """
    packed = msgpack.packb(value, default=simplified)
    return msgpack.unpackb(packed, strict_map_key=False, object_pairs_hook=with_text_keys)


def to_text(value: object) -> str:
    """Write the plain form of *value* as JSON, in ASCII. `from_text` reads it back without loss.

    Bytes become `{"$bytes": base64}`. A dict's own key `$bytes` gets one more `$`, so that the dict
    is not mistaken for bytes.

    Raises:
        TypeError, ValueError, OverflowError: a part of *value* cannot be converted.
    """
    check_size(value)
    packed = msgpack.packb(value, default=simplified)
    escaped = msgpack.unpackb(packed, strict_map_key=False, object_pairs_hook=_escaped)
    return _ENCODER.encode(escaped)


def from_text(text: str | bytes) -> Any:
    """Read what `to_text` wrote.

    Raises:
        ValueError: *text* is not JSON.
    """
    if isinstance(text, str):
        return _DECODER.decode(text)
    return json.loads(text, object_hook=_unescaped)


def simplified(value: Any) -> Any:
    """Convert a value that msgpack does not support. Values nested in it are not converted.

    This function is for msgpack's parameter `default`.

    Raises:
        TypeError: there is no obvious form in JSON.
    """
    if type(value) is Placeholder:
        value._stop()
    steps = 0
    while (simplify := _simplifier(value.__class__)) is not None:
        steps += 1
        if steps > _STEPS_MAX:  # A serializer may return what it was given.
            raise _refusal(value)
        value = simplify(value)
    return value


def are_equal(one: object, other: object) -> bool:
    """Whether `==` is true. It may raise, or return something like an array."""
    try:
        return bool(one == other)
    except Exception:  # noqa: BLE001 - The user's class may raise any error.
        return False


@lru_cache(maxsize=1024)
def _simplifier(kind: type) -> Callable[[Any], Any] | None:
    """The function that makes values of this class one step simpler; None if they are plain."""
    if issubclass(kind, _PLAIN):
        return None
    if kind in (Decimal, UUID):
        return str
    if issubclass(kind, Enum):
        return attrgetter("value")
    if issubclass(kind, WindowsPath):
        return _portable
    if issubclass(kind, Set):
        return _sorted
    if issubclass(kind, deque | ValuesView | range):
        return _listed
    if issubclass(kind, Mapping):
        return dict
    if is_of_numpy(kind):
        return _without_numpy
    # Pydantic's URLs and secrets have a serializer too, but no fields.
    is_model = hasattr(kind, "__pydantic_serializer__") and has_members(kind)
    if is_dataclass(kind) and not is_model:
        names = [field.name for field in fields(kind)]
        by_name = partial(_by_name, names)
        return partial(unless_encrypted, by_name) if encrypted_fields(kind) else by_name
    # Refuse iterators, because they may block and can be read only once. Refuse secrets, because
    # pydantic would replace them by asterisks.
    if issubclass(kind, Iterator) or hasattr(kind, "get_secret_value"):
        return _refuse
    return _by_pydantic(kind, is_model=is_model)


def _by_pydantic(kind: type, *, is_model: bool) -> Callable[[Any], Any]:
    from quorate.conversion import pydantic_types  # noqa: PLC0415 - It is slow.

    if not is_model:
        return partial(_dumped, (pydantic_types.dump_simple, pydantic_types.dump_by_class))
    dump = partial(_dumped, (pydantic_types.dump_model,))
    if pydantic_types.has_serializers(getattr(kind, "__pydantic_core_schema__", None)):
        dump = partial(_with_serializers, dump, pydantic_types.dump_by_class)
    # Pydantic converts the objects in its fields too, whatever their classes.
    return partial(unless_encrypted, dump)


def _by_name(names: list[str], value: object) -> dict[str, Any]:
    return {name: getattr(value, name) for name in names}


def unless_encrypted(simplify: Callable[[object], Any], value: object) -> Any:
    """Simplify *value*, or raise `TypeError` if that would put an encrypted field in clear."""
    if is_in_use() and not will_encrypt.get():
        NOWHERE.check(value)
    return simplify(value)


def _sorted(items: Set[Any]) -> list[Any]:
    """Sort the items, so that equal sets are always encoded the same way."""
    return sorted(items, key=partial(msgpack.packb, default=simplified))


def _portable(path: WindowsPath) -> str:
    """Every system understands slashes. A path with a drive means nothing on the others."""
    return str(path) if path.drive else path.as_posix()


def _listed(items: Any) -> list[Any]:
    if isinstance(items, range) and items[LARGE_BYTES_MAX // 5 :]:  # Most numbers take five bytes.
        raise ValueError("the range is too long for a list: send its bounds instead")
    return list(items)


def _dumped(ways: tuple[Callable[[object], Any], ...], value: object) -> Any:
    for dump in ways:
        try:
            return dump(value)
        except (TypeError, ValueError):
            pass
    raise _refusal(value)


def _with_serializers(
    dump: Callable[[object], Any], as_json: Callable[[object], Any], model: object
) -> Any:
    """Dump a model that may have fields which only its serializers for JSON can write."""
    dumped = dump(model)
    if type(dumped) is not type(model):  # Otherwise packing it would recurse for ever.
        try:
            msgpack.packb(dumped, default=simplified)
        except TypeError:
            with suppress(ValueError):
                return as_json(model)
    return dumped


def _refuse(value: object) -> NoReturn:
    raise _refusal(value)


def _refusal(value: object) -> TypeError:
    name = type(value).__qualname__
    return TypeError(f"{name!r} objects cannot be converted to JSON: {advice_for(value)}")


def advice_for(value: object) -> str:
    """What to send instead of an object that has no plain form."""
    kind = type(value)
    advice = {  # The first text whose condition is true is used.
        "send None instead": kind.__name__ in ("NaTType", "NAType"),  # Those of pandas.
        "send the file's content or its path": hasattr(kind, "readline"),
        "make a list of it": isinstance(value, Iterator | AsyncIterator),
        "await it first": isinstance(value, Coroutine),
        "send its name": callable(value),
        "send its message": isinstance(value, BaseException),
        "send its get_secret_value() as an Encrypted[str]": hasattr(kind, "get_secret_value"),
        "give its fields types that pydantic supports, without cycles": has_members(kind),
        "send its tolist()": hasattr(kind, "tolist"),
        _FOR_TABLES: kind.__name__ == "DataFrame",
        "send its to_dict()": hasattr(kind, "to_dict"),
        "derive its class from pydantic.BaseModel, not from pydantic.v1, or send its dict()": any(
            base.__module__ == "pydantic.v1.main" for base in kind.__mro__
        ),
        "send str(…) of it": hasattr(kind, "casefold"),  # Such as Django's lazy translations.
        # A proxy such as Django's `request.user` has `__iter__` whatever it stands for.
        "make a list of it, or send an id or a str instead": issubclass(value.__class__, Iterable),
    }
    usual = "send an id or a str instead, or make the class a dataclass or a pydantic model"
    return next((text for text, fits in advice.items() if fits), usual)


def is_of_numpy(kind: type) -> bool:
    """Whether *kind* is a class of numpy's arrays or single values."""
    numpy = sys.modules.get("numpy")  # Without an import of numpy, no numpy value can exist.
    return numpy is not None and issubclass(kind, numpy.generic | numpy.ndarray)


def _without_numpy(value: Any) -> Any:
    # Use microseconds, because Python's time types have no nanoseconds.
    if value.dtype.kind in "mM":
        value = value.astype(f"{value.dtype.kind}8[us]")
    simple = value.tolist()
    # `tolist` does not convert a longdouble.
    return float(simple) if is_of_numpy(type(simple)) else simple


def _tagged(value: object) -> dict[str, str]:
    if not isinstance(value, bytes):
        raise TypeError(f"{type(value).__qualname__!r} objects cannot be converted to JSON")
    return {"$bytes": base64.b64encode(value).decode()}


def _escaped(pairs: list[tuple[object, object]]) -> dict[str, object]:
    fields = with_text_keys(pairs)
    if len(fields) == 1 and _BYTES_TAG.fullmatch(key := next(iter(fields))):
        return {f"${key}": fields[key]}
    return fields


def _unescaped(fields: dict[str, Any]) -> object:
    if len(fields) != 1 or not _BYTES_TAG.fullmatch(key := next(iter(fields))):
        return fields
    if key == "$bytes" and isinstance(fields[key], str):
        return base64.b64decode(fields[key], validate=True)
    return {key.replace("$$", "$", 1): fields[key]}


# `json.dumps` and `json.loads` would create these for each call.
_ENCODER = json.JSONEncoder(
    allow_nan=False, check_circular=False, separators=(",", ":"), default=_tagged
)
_DECODER = json.JSONDecoder(object_hook=_unescaped)


def with_text_keys(pairs: list[tuple[object, object]]) -> dict[str, object]:
    """Make a dict of plain keys and values, in which the keys are strings."""
    fields = {key if type(key) is str else _text_key(key): value for key, value in pairs}
    if len(fields) < len(pairs):
        raise ValueError("two keys of a dict have the same text in JSON")
    return fields


def _text_key(key: object) -> str:
    if isinstance(key, str):
        return key
    if isinstance(key, bool) or key is None:
        return {True: "true", False: "false", None: "null"}[key]
    if isinstance(key, int | float):
        return str(key)
    if isinstance(key, bytes):
        with suppress(UnicodeDecodeError):
            return key.decode()
    raise TypeError(
        f"a dict's key of type {type(key).__qualname__!r} cannot be converted to text: send a list"
        " of pairs instead"
    )
