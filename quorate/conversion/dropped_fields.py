"""Finds the fields that a conversion would silently drop. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from itertools import repeat
from typing import TYPE_CHECKING, Annotated, Any, get_args, get_origin

from quorate.conversion.shapes.base import Shape, Validated
from quorate.conversion.shapes.containers import Entries, Items
from quorate.conversion.shapes.members import (
    Member,
    alias_paths,
    config_of,
    is_rebuilt,
    members_of,
)
from quorate.conversion.shapes.records import Record
from quorate.conversion.shapes.unions import Choice

if TYPE_CHECKING:
    from quorate.conversion.annotations import Annotation

# A class, a key that it lacks, and the object that has the key.
Dropped = tuple[Record | Items, str, dict[str, Any]]


def dropped_fields(annotation: Annotation, value: Any, *, only_unknown: bool = False) -> list[str]:
    """The fields of the plain *value* that the classes of *annotation* do not have.

    Each is named once, with the class that lacks it: `Order.needs_review`. With *only_unknown*,
    they are those of `unknown_keys`.
    """
    shape = annotation.shape if isinstance(value, dict | list) else None
    if shape is None or not _has_classes(shape):
        return []
    found = (unknown_keys if only_unknown else _dropped)(shape, annotation.decrypted(value))
    return list(dict.fromkeys(f"{record.kind.__name__}.{key}" for record, key, _ in found))


def unknown_keys(shape: Shape, value: Any) -> Iterator[Dropped]:
    """The dropped keys of the classes that do not expect any."""
    for record, key, fields in _dropped(shape, value):
        is_init_var = key in getattr(record.kind, "__dataclass_fields__", ())
        if not (is_init_var or (isinstance(record, Record) and expects_extra_keys(record))):
            yield record, key, fields


@lru_cache(maxsize=4_096)
def expects_extra_keys(record: Record) -> bool:
    """Whether the class states `extra`, or has code that may read keys beside its fields."""
    is_stated = bool(config_of(record.kind).get("extra"))
    return is_stated or has_custom_init(record) or handles_extra_keys(record)


def declares_key(shape: Shape | None, key: str) -> bool:
    """Whether the type, or one in its union, is a class that reads a field from *key*."""
    if isinstance(shape, Choice | Validated):
        return any(declares_key(part, key) for part in shape.parts)
    return isinstance(shape, Record) and (
        key in shapes_by_key(shape) or key in getattr(shape.kind, "__dataclass_fields__", ())
    )


def drops_key(shape: Shape | None, key: str) -> bool:
    """Whether the type takes objects only as classes that have no use for the key *key*."""
    if isinstance(shape, Choice):
        options = [part for part in shape.parts if part.may_be({})]
        return bool(options) and all(drops_key(option, key) for option in options)
    if not isinstance(shape, Record) or has_custom_init(shape):
        return False
    return not (shape.is_root or handles_extra_keys(shape) or declares_key(shape, key))


@lru_cache(maxsize=4_096)
def _has_classes(shape: Shape) -> bool:
    return any(
        isinstance(part, Record) or (isinstance(part, Items) and hasattr(part.kind, "_fields"))
        for part in shape.walk()
    )


def _dropped(shape: Shape, value: Any) -> Iterator[Dropped]:
    if not isinstance(value, dict | list) or isinstance(shape, Validated):
        return
    if isinstance(shape, Record):
        yield from _of_record(shape, value)
    elif isinstance(shape, Choice):
        # Assume the type of the union that drops the fewest keys.
        options = (list(_dropped(part, value)) for part in shape.parts if may_take(part, value))
        yield from min(options, key=len, default=())
    elif isinstance(shape, Entries) and isinstance(value, dict):
        for item in value.values():
            yield from _dropped(shape.parts[1], item)
    elif isinstance(shape, Items) and isinstance(value, dict) and hasattr(shape.kind, "_fields"):
        yield from _of_object(shape, value)  # Pydantic reads an object as a NamedTuple too.
    elif isinstance(shape, Items) and isinstance(value, list):
        parts = shape.parts if len(shape.parts) > 1 else repeat(shape.parts[0])
        for part, item in zip(parts, value, strict=False):
            yield from _dropped(part, item)


def may_take(shape: Shape, value: Any) -> bool:
    """Whether the plain *value* has the tags and the required fields of the type."""
    if not shape.may_be(value):
        return False
    if not isinstance(shape, Record) or shape.is_root or handles_extra_keys(shape):
        return True
    required = (member for member, _ in _members(shape) if member.is_required)
    return all(
        member.written_as in value or any(path[0] in value for path in member.read_from)
        for member in required
    )


def _of_record(record: Record, value: Any) -> Iterator[Dropped]:
    if handles_extra_keys(record):
        return
    if record.is_root:
        yield from _dropped(record.members[0][1], value)
    elif isinstance(value, dict):
        yield from _of_object(record, value)


def _of_object(record: Record | Items, value: dict[Any, Any]) -> Iterator[Dropped]:
    shapes = shapes_by_key(record)
    for key, item in value.items():
        if key not in shapes:
            yield record, key, value
        elif isinstance(item, dict | list) and (shape := shapes[key]) is not None:
            yield from _dropped(shape, item)


@lru_cache(maxsize=4_096)
def handles_extra_keys(record: Record) -> bool:
    """Whether the class keeps unknown fields, or has code that may read or write them."""
    if config_of(record.kind).get("extra") == "allow":
        return True
    return any(
        type(info).__name__ == "ModelSerializerDecoratorInfo"
        or (type(info).__name__ == "ModelValidatorDecoratorInfo" and info.mode != "after")
        for info in _decorators(record.kind)
    )


def has_custom_init(record: Record) -> bool:
    """Whether pydantic passes the fields to the user's `__init__`. SQLModel's reads none."""
    is_called = getattr(record.kind, "__pydantic_custom_init__", False)
    return is_called and not record.kind.__init__.__module__.startswith("sqlmodel.")


def _decorators(kind: type) -> list[Any]:
    """What pydantic knows about the validators and serializers of a class, also of a plain one."""
    if (found := getattr(kind, "__pydantic_decorators__", None)) is not None:
        groups = found.model_serializers, found.model_validators, found.field_validators
        return [decorator.info for group in groups for decorator in group.values()]
    attributes = (value for base in kind.__mro__ for value in vars(base).values())
    proxies = (value for value in attributes if type(value).__name__ == "PydanticDescriptorProxy")
    return [proxy.decorator_info for proxy in proxies]


@lru_cache(maxsize=4_096)
def _members(record: Record | Items) -> list[tuple[Member, Shape]]:
    """The fields with their shapes. Pydantic obeys a `Field` even in an ordinary class."""
    if isinstance(record, Items):
        members = list(zip(members_of(record.hint), record.parts, strict=True))
    elif record.is_pydantic or is_rebuilt(record.kind):
        return record.members
    else:
        members = record.members
    return [(_with_field_alias(member, record.kind), shape) for member, shape in members]


def _with_field_alias(member: Member, kind: type) -> Member:
    """Apply the last alias that a note, the default or a dataclass field's metadata declares."""
    notes = get_args(member.hint)[1:] if get_origin(member.hint) is Annotated else ()
    defaults = getattr(kind, "_field_defaults", {})
    default: Any = getattr(member.field, "default", defaults.get(member.name))
    options = getattr(member.field, "metadata", {})
    aliases = [
        *(note.validation_alias for note in (*notes, default) if _is_field(note)),
        options.get("validation_alias") or options.get("alias"),
    ]
    paths = alias_paths(next(filter(None, reversed(aliases)), None))
    if not paths:
        return member
    config = config_of(kind)
    if config.get("populate_by_name") or config.get("validate_by_name"):
        paths.append((member.name,))
    return member._replace(written_as="", read_from=tuple(paths))  # Its name is no longer read.


def _is_field(note: object) -> bool:
    return hasattr(type(note), "from_annotated_attribute")  # Pydantic's `FieldInfo`.


@lru_cache(maxsize=4_096)
def shapes_by_key(record: Record | Items) -> dict[str, Shape | None]:
    """The shape under each key that the class reads. It is None if a validator may change it."""
    changed = {
        name
        for info in _decorators(record.kind)
        if type(info).__name__ == "FieldValidatorDecoratorInfo" and info.mode != "after"
        for name in info.fields
    }
    shapes: dict[str, Shape | None] = {}
    for member, shape in _members(record):
        notes = getattr(member.field, "metadata", ())
        # A validator for "*" applies to all fields. A note with a `func` is a validator too.
        is_changed = {member.name, "*"} & changed or any(hasattr(note, "func") for note in notes)
        # A key that only begins an `AliasPath` keeps this None: its value is not the field's.
        shapes |= dict.fromkeys(path[0] for path in member.read_from)
        shapes |= dict.fromkeys((member.written_as, *member.keys), None if is_changed else shape)
    return shapes
