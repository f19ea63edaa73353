"""Convert common Python values to types that JSON and msgpack support.

`annotations.py` converts them back. Values that msgpack itself supports need no conversion.
"""

from __future__ import annotations

import base64
import json
import re
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Set, ValuesView
from contextvars import ContextVar
from dataclasses import fields, is_dataclass
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from operator import attrgetter
from types import NoneType
from typing import Any, NoReturn
from uuid import UUID

import msgpack

from quorate.gateway.conversion.encryption.places import NOWHERE, encrypted_fields, is_in_use

_PLAIN = (NoneType, int, float, str, bytes, list, tuple, dict)  # What msgpack itself supports.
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
    while (simplify := _simplifier(value.__class__)) is not None:
        value = simplify(value)
    return value


@lru_cache(maxsize=1024)
def _simplifier(kind: type) -> Callable[[Any], Any] | None:
    """The function that makes values of this class one step simpler; None if they are plain."""
    if issubclass(kind, _PLAIN):
        return None
    if kind in (Decimal, UUID):
        return str
    if issubclass(kind, Enum):
        return attrgetter("value")
    if issubclass(kind, Set):
        return _sorted
    if issubclass(kind, deque | ValuesView | range):
        return list
    if issubclass(kind, Mapping):
        return dict
    if _is_of_numpy(kind):
        return _without_numpy
    is_model = hasattr(kind, "__pydantic_serializer__")
    if is_dataclass(kind) and not is_model:
        names = [field.name for field in fields(kind)]
        by_name = partial(_by_name, names)
        return partial(_unless_encrypted, by_name) if encrypted_fields(kind) else by_name
    # Refuse iterators, because they may block and can be read only once. Refuse secrets, because
    # pydantic would replace them by asterisks.
    if issubclass(kind, Iterator) or hasattr(kind, "get_secret_value"):
        return _refuse
    from quorate.gateway.conversion.pydantic_types import dump_model, dump_simple  # noqa: PLC0415

    if is_model:  # Pydantic converts the objects in its fields too, whatever their classes.
        return partial(_unless_encrypted, partial(_dumped, dump_model))
    return partial(_dumped, dump_simple)


def _by_name(names: list[str], value: object) -> dict[str, Any]:
    return {name: getattr(value, name) for name in names}


def _unless_encrypted(simplify: Callable[[object], Any], value: object) -> Any:
    if is_in_use() and not will_encrypt.get():
        NOWHERE.check(value)
    return simplify(value)


def _sorted(items: Set[Any]) -> list[Any]:
    """Sort the items, so that equal sets are always encoded the same way."""
    return sorted(items, key=partial(msgpack.packb, default=simplified))


def _dumped(dump: Callable[[object], Any], value: object) -> Any:
    try:
        return dump(value)
    except ValueError:
        raise _refusal(value) from None


def _refuse(value: object) -> NoReturn:
    raise _refusal(value)


def _refusal(value: object) -> TypeError:
    hint = ": make a list of it" if isinstance(value, Iterator | AsyncIterator) else ""
    return TypeError(f"{type(value).__qualname__!r} objects cannot be converted to JSON{hint}")


def _is_of_numpy(kind: type) -> bool:
    numpy = sys.modules.get("numpy")  # Without an import of numpy, no numpy value can exist.
    return numpy is not None and issubclass(kind, numpy.generic | numpy.ndarray)


def _without_numpy(value: Any) -> Any:
    # Use microseconds, because Python's time types have no nanoseconds.
    if value.dtype.kind in "mM":
        value = value.astype(f"{value.dtype.kind}8[us]")
    simple = value.tolist()
    # `tolist` does not convert a longdouble.
    return float(simple) if _is_of_numpy(type(simple)) else simple


def _tagged(value: object) -> dict[str, str]:
    if not isinstance(value, bytes):
        raise TypeError(f"{type(value).__qualname__!r} objects cannot be converted to JSON")
    return {"$bytes": base64.b64encode(value).decode()}


def _escaped(pairs: list[tuple[object, object]]) -> dict[str, object]:
    members = with_text_keys(pairs)
    if len(members) == 1 and _BYTES_TAG.fullmatch(key := next(iter(members))):
        return {f"${key}": members[key]}
    return members


def _unescaped(members: dict[str, Any]) -> object:
    if len(members) != 1 or not _BYTES_TAG.fullmatch(key := next(iter(members))):
        return members
    if key == "$bytes" and isinstance(members[key], str):
        return base64.b64decode(members[key], validate=True)
    return {key.replace("$$", "$", 1): members[key]}


# `json.dumps` and `json.loads` would create these for each call.
_ENCODER = json.JSONEncoder(
    allow_nan=False, check_circular=False, separators=(",", ":"), default=_tagged
)
_DECODER = json.JSONDecoder(object_hook=_unescaped)


def with_text_keys(pairs: list[tuple[object, object]]) -> dict[str, object]:
    """Make a dict of plain keys and values, in which the keys are strings."""
    members = {key if type(key) is str else _text_key(key): value for key, value in pairs}
    if len(members) < len(pairs):
        raise ValueError("two keys of a dict have the same text in JSON")
    return members


def _text_key(key: object) -> str:
    if isinstance(key, str):
        return key
    if isinstance(key, bool) or key is None:
        return {True: "true", False: "false", None: "null"}[key]
    if isinstance(key, int | float):
        return str(key)
    raise TypeError(f"a dict's key of type {type(key).__qualname__!r} cannot be converted to text")
