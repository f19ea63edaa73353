"""Sets the fields of dataclasses that have `init=False`, which pydantic does not read."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from itertools import cycle
from typing import Any

from quorate.conversion.refusals import UNSENDABLE
from quorate.conversion.shapes.base import Shape, Validated
from quorate.conversion.shapes.containers import Entries, Items
from quorate.conversion.shapes.records import Record
from quorate.conversion.shapes.unions import Choice
from quorate.conversion.values import plain


def late_fields(shape: Shape) -> set[str]:
    """The names of such fields. One with `compare=False` is no part of the value."""
    fields = getattr(shape.kind, "__dataclass_fields__", {}) if isinstance(shape, Record) else {}
    return {name for name, field in fields.items() if field.compare and not field.init}


def restore(shape: Shape, data: Any, value: Any) -> None:
    """Set them in *value*, which was read from *data*. Raises `ValueError` if one does not fit."""
    if type(data) not in (dict, list):
        return
    if isinstance(shape, Choice | Validated):
        for part in shape.parts:
            restore(part, data, value)
    elif isinstance(shape, Record):
        if shape.holds(value) if shape.is_dict else type(value) is shape.kind:
            _in_record(shape, data, value)
    elif isinstance(value, list | tuple | deque | Mapping) and len(data) == len(value):
        if isinstance(shape, Items) and type(data) is list:
            for inner, form, item in zip(cycle(shape.parts), data, value, strict=False):
                restore(inner, form, item)
        elif isinstance(shape, Entries) and type(data) is dict and isinstance(value, Mapping):
            for form, item in zip(data.values(), value.values(), strict=True):
                restore(shape.parts[1], form, item)


def _in_record(record: Record, data: Any, value: Any) -> None:
    if record.is_root:
        restore(record.members[0][1], data, value.root)
        return
    fields, late = record.fields_of(value), late_fields(record)
    for member, shape in record.members:
        if type(data) is not dict or member.written_as not in data:
            continue
        form, part = data[member.written_as], fields.get(member.name)
        if member.name in late and not _has_form(part, form):
            part = record.read_part(shape, form)
            object.__setattr__(value, member.name, part)  # The class may be frozen.
        restore(shape, form, part)


def _has_form(value: Any, form: Any) -> bool:
    with suppress(*UNSENDABLE):
        return bool(plain(value) == form)
    return False
