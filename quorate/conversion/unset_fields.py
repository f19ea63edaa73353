"""Notes which fields of the pydantic models in a value are unset, and unsets them in its copy.

The *marks* mirror the value: an object has `true` for each unset field, and the marks of each other
part that has any, by its name, key or index. Workflows in flight depend on this format.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any

from quorate.conversion.shapes.base import SCALARS
from quorate.conversion.shapes.members import is_model


def marks_of(value: Any) -> dict[str, Any]:
    """The marks of *value*, which must not contain itself. Empty if all fields are set."""
    marks: dict[str, Any] = {}
    for key, part in _parts_of(value):
        if is_model(type(value)) and key not in value.__pydantic_fields_set__:
            marks[key] = True
        elif type(part) not in SCALARS and (inner := marks_of(part)):
            marks[str(key)] = inner
    return marks


def unset(value: Any, marks: Mapping[str, Any]) -> None:
    """Unset the marked fields of *value*. They keep their values."""
    for key, part in _parts_of(value):
        if (inner := marks.get(str(key))) is True:
            if is_model(type(value)):  # New code may have another class here.
                value.__pydantic_fields_set__.discard(key)
        elif inner:
            unset(part, inner)


def _parts_of(value: Any) -> Iterable[tuple[Any, Any]]:
    kind = type(value)
    if is_model(kind):
        return [(name, item) for name, item in vars(value).items() if name in kind.model_fields]
    if dataclasses.is_dataclass(kind):
        return [
            (field.name, getattr(value, field.name, None)) for field in dataclasses.fields(kind)
        ]
    if isinstance(value, Mapping):
        return value.items()
    return enumerate(value) if isinstance(value, list | tuple | deque) else ()
