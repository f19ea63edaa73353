"""Notes which fields of the pydantic models in a value are unset, and unsets them in its copy.

The *marks* mirror the value, and leave out the parts that have no unset fields:

- a sequence, or a large mapping, has a list with the marks of each item, or null;
- a set has such a list for its sorted items, under the key `$set`;
- any other value has an object with the marks of its parts, by name or key. For a model, the empty
  key has an object with the names of its unset fields.

A task's result has its marks beside it, as a *text*: compressed msgpack, in base64 or encrypted.
Stored results and workflows in flight depend on these formats.
"""

from __future__ import annotations

import base64
import dataclasses
import zlib
from collections import deque
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import msgpack

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.conversion.encryption.envelopes import TAG, encrypt, opened
from quorate.conversion.shapes.base import SCALARS
from quorate.conversion.shapes.members import is_model
from quorate.conversion.sorted_sets import SortedFrozenSet

_NAMES, _SET = "", "$set"
# Many keys would not compress. Few must be named, because a `TypedDict` is read in another order.
_KEYS_MAX = 1_000


def marks_of(value: Any) -> Any:
    """The marks of *value*, or None if all its fields are set."""
    parts = _parts_of(value)
    if type(parts) is dict and len(parts) > _KEYS_MAX and isinstance(value, Mapping):
        parts = list(parts.values())
    if type(parts) is not dict:
        items = [None if type(part) in SCALARS else marks_of(part) for part in parts]
        return items if any(items) else None
    marks = {
        str(key): inner
        for key, part in parts.items()
        if type(part) not in SCALARS and (inner := marks_of(part))
    }
    if is_model(type(value)) and not parts.keys() <= (given := value.__pydantic_fields_set__):
        marks[_NAMES] = {name: True for name in parts if name not in given}
    return marks or None


def unset(value: Any, marks: Any) -> None:
    """Unset the marked fields of *value*. They keep their values.

    The reader may have other classes, so marks of another structure are ignored.
    """
    parts = _parts_of(value)
    if type(marks) is list:
        items = list(value.values()) if isinstance(value, Mapping) else parts
        if type(items) is not dict and len(items) == len(marks):
            for item, inner in zip(items, marks, strict=True):
                if inner:
                    unset(item, inner)
    elif type(marks) is dict and type(parts) is dict:
        for key, part in parts.items():
            if inner := marks.get(str(key)):
                unset(part, inner)
        if is_model(type(value)) and type(names := marks.get(_NAMES)) is dict:
            value.__pydantic_fields_set__.difference_update(names)


def to_text(marks: Any, *, is_secret: bool) -> str:
    """The text of *marks*. They contain the keys of mappings, so they may be secret too."""
    packed = zlib.compress(msgpack.packb(marks))
    return encrypt(packed)[TAG] if is_secret else base64.b64encode(packed).decode()


def from_text(text: str) -> Any:
    """The inverse of `to_text`. Raises `ValueError` for another text, or `EncryptionError`."""
    try:
        packed = opened({TAG: text}) if ":" in text else base64.b64decode(text, validate=True)
        return msgpack.unpackb(zlib.decompressobj().decompress(packed, 2 * LARGE_BYTES_MAX))
    except (zlib.error, msgpack.UnpackException, TypeError) as error:
        raise ValueError(str(error)) from None


def _parts_of(value: Any) -> Any:
    """The parts of *value*: a dict if they have names or keys, or else a sequence."""
    kind: Any = type(value)
    if (names := _sent_fields(kind)) is not None:
        if is_model(kind):  # `getattr` would warn of a deprecated field.
            fields = vars(value)
            return {name: fields[name] for name in names if name in fields}
        return {name: getattr(value, name, None) for name in names}
    if isinstance(value, list | tuple | deque):
        return value
    if isinstance(value, set | frozenset):
        return {_SET: list(SortedFrozenSet(item for item in value if type(item) not in SCALARS))}
    if kind is dict:
        return value
    return dict(value.items()) if isinstance(value, Mapping) else ()


@lru_cache(maxsize=4_096)
def _sent_fields(kind: Any) -> tuple[str, ...] | None:
    """The fields of a model or a dataclass. An excluded one may refer back to its owner."""
    if is_model(kind):
        return tuple(name for name, field in kind.model_fields.items() if not field.exclude)
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    return None
