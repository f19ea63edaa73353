"""Finds the saved fields that a conversion would leave out in silence. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from itertools import repeat
from typing import Any

from quorate.gateway.conversion.annotations import Annotation
from quorate.gateway.conversion.shapes.base import Shape, Validated
from quorate.gateway.conversion.shapes.containers import Entries, Items
from quorate.gateway.conversion.shapes.members import config_of
from quorate.gateway.conversion.shapes.records import Record
from quorate.gateway.conversion.shapes.unions import Choice


def dropped_fields(annotation: Annotation, value: Any) -> list[str]:
    """The fields of the plain *value*, which fits *annotation*, that its classes do not have.

    Each is named once, with the class that lacks it: `Order.needs_review`.
    """
    shape = annotation.shape if isinstance(value, dict | list) else None
    return [] if shape is None else list(dict.fromkeys(_dropped(shape, value)))


def _dropped(shape: Shape, value: Any) -> Iterator[str]:
    if not isinstance(value, dict | list) or isinstance(shape, Validated):
        return
    if isinstance(shape, Record):
        yield from _of_record(shape, value)
    elif isinstance(shape, Choice):
        options = (list(_dropped(each, value)) for each in shape.parts if _may_take(each, value))
        yield from min(options, key=len, default=())
    elif isinstance(shape, Entries) and isinstance(value, dict):
        for each in value.values():
            yield from _dropped(shape.parts[1], each)
    elif isinstance(shape, Items) and isinstance(value, list):
        parts = shape.parts if len(shape.parts) > 1 else repeat(shape.parts[0])
        for part, each in zip(parts, value, strict=False):
            yield from _dropped(part, each)


def _may_take(shape: Shape, value: Any) -> bool:
    if not shape.may_be(value):
        return False
    if not isinstance(shape, Record) or _is_root(shape) or _decides_itself(shape):
        return True
    required = (member for member, _ in shape.members if member.is_required)
    return all(
        each.written_as in value or any(path[0] in value for path in each.read_from)
        for each in required
    )


def _of_record(record: Record, value: Any) -> Iterator[str]:
    if _decides_itself(record):
        return
    if _is_root(record):
        yield from _dropped(record.members[0][1], value)
    elif isinstance(value, dict):
        shapes = _shapes_by_key(record)
        for key, each in value.items():
            if key not in shapes:
                yield f"{record.kind.__name__}.{key}"
            elif (shape := shapes[key]) is not None:
                yield from _dropped(shape, each)


def _is_root(record: Record) -> bool:
    return bool(getattr(record.kind, "__pydantic_root_model__", False))


@lru_cache(maxsize=4_096)
def _decides_itself(record: Record) -> bool:
    """Whether the class keeps unknown fields, or has code that may read or write them."""
    if config_of(record.kind).get("extra") == "allow":
        return True
    own = getattr(record.kind, "__pydantic_decorators__", None)
    return own is not None and (
        bool(own.model_serializers)
        or any(each.info.mode != "after" for each in own.model_validators.values())
    )


@lru_cache(maxsize=4_096)
def _shapes_by_key(record: Record) -> dict[str, Shape | None]:
    """The shape under each key that the class reads. It is None where the class looks inside."""
    own = getattr(record.kind, "__pydantic_decorators__", None)
    validators = () if own is None else own.field_validators.values()
    changed = {
        name for each in validators if each.info.mode != "after" for name in each.info.fields
    }
    shapes: dict[str, Shape | None] = {}
    for member, shape in record.members:
        notes = getattr(member.field, "metadata", ())
        is_changed = {member.name, "*"} & changed or any(hasattr(each, "func") for each in notes)
        shapes |= dict.fromkeys(path[0] for path in member.read_from)
        shapes |= dict.fromkeys((member.written_as, *member.keys), None if is_changed else shape)
    return shapes
