"""Writes the usual values in one pass, several times faster than `plain` and `Shape.trimmed`.

It must give exactly what these two give. It raises `Unusual` wherever that is not certain.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, get_args
from uuid import UUID

from quorate.conversion.encryption.places import encrypted_fields
from quorate.conversion.pydantic_types import dump_simple, has_pydantics_equality, has_serializers
from quorate.conversion.shapes.base import SCALARS, Constants, Shape, Simple, Validated
from quorate.conversion.shapes.containers import Entries, Items
from quorate.conversion.shapes.members import config_of
from quorate.conversion.shapes.records import Record, is_default
from quorate.conversion.shapes.unions import Choice
from quorate.conversion.values import plain, with_text_keys

# Gives the plain form of a value. Loops skip it for scalars, which are plain already.
Writer = Callable[[Any], Any]

_SCALARS = frozenset(SCALARS)
_of_enum = lru_cache(maxsize=1024, typed=True)(plain)
_TEXTS: dict[type, Writer] = {
    Decimal: str,
    UUID: str,
    date: date.isoformat,
    **dict.fromkeys((datetime, time, timedelta), dump_simple),
}


class Unusual(Exception):
    """The value must be written by `plain` and `Shape.trimmed` instead."""


def writer_of(shape: Shape) -> Writer:
    """The function that gives a value's plain form, without the unset fields that can be left out.

    It checks neither the size of integers, nor whether strings are valid Unicode.
    """
    return _Writers().of(shape)


def equality_suffices(shape: Shape) -> bool:
    """Whether `==` sees each change that `Shape.check` sees, in a value that a writer accepts."""
    return all(map(_equality_suffices_for, shape.walk()))


def _equality_suffices_for(shape: Shape) -> bool:
    # Instances of different classes with fields are never equal, but 1, 1.0 and `Level.LOW` are.
    if isinstance(shape, Choice):
        return sum(not isinstance(part, Record) or part.is_dict for part in shape.options) <= 1
    if isinstance(shape, Constants):
        return len(set(get_args(shape.hint))) == len(get_args(shape.hint))
    if not isinstance(shape, Record):
        return True
    if config_of(shape.kind).get("use_enum_values"):
        return False
    if shape.is_dict or shape.is_model:
        return shape.is_dict or has_pydantics_equality(shape.kind)
    # A dataclass's `__eq__` can be trusted if `dataclasses` has generated it, in `__create_fn__`.
    code = getattr(vars(shape.kind).get("__eq__"), "__code__", None)
    is_generated = code is not None and code.co_qualname.startswith("__create_fn__.")
    return is_generated and all(field.compare for field in dataclasses.fields(shape.kind))


class _Writers:
    """Makes the writers of one annotation."""

    def __init__(self) -> None:
        # By name, for each record. A record that contains itself finds its own entry here.
        self._fields: dict[Record, dict[str, Writer]] = {}

    def of(self, shape: Shape) -> Writer:
        if isinstance(shape, Record):
            return self._of_record(shape, is_option=False)
        if isinstance(shape, Choice):
            return self._of_choice(shape)
        if isinstance(shape, Validated):
            return self.of(*shape.parts)
        if isinstance(shape, Entries):
            return _of_entries(self.of(shape.parts[1]))
        if isinstance(shape, Items) and not shape.is_fixed and not _is_set_of_models(shape):
            return _of_items(self.of(shape.parts[0]))
        return _anything if _has_no_records(shape) and not isinstance(shape, Simple) else _leaf

    def _of_choice(self, choice: Choice) -> Writer:
        if len(choice.options) == 1:
            return self.of(choice.options[0])
        if _has_no_records(choice):
            return _anything
        by_class = {
            option.hint: self._of_record(option, is_option=True)
            for option in choice.options
            if isinstance(option, Record) and option.hint is option.kind
        }
        return lambda value: by_class.get(type(value), _leaf)(value)

    def _of_record(self, record: Record, *, is_option: bool) -> Writer:
        if not _is_usual(record):
            return _leaf
        if record not in self._fields:
            self._fields[record] = {}  # First, because the next line may come back to this record.
            self._fields[record] |= {member.name: self.of(part) for member, part in record.members}
        writers = self._fields[record]
        if record.is_dict:
            return _of_typed_dict(writers)
        if record.is_model:
            return _of_model(record, writers, is_option=is_option)
        return _of_dataclass(record.kind, writers)


def _is_usual(record: Record) -> bool:
    """Whether the plain form has each field, under the key from which it is read."""
    kind = record.kind
    if record.is_root or record.is_irregular or encrypted_fields(kind):
        return False
    if record.is_pydantic and has_serializers(kind.__pydantic_core_schema__):
        return False
    return record.is_dict or not issubclass(kind, Collection | Enum | int | float)


def _is_set_of_models(items: Items) -> bool:
    """`Items.trimmed` gives it an order of its own."""
    return items.has_models and issubclass(items.kind, Set)


def _has_no_records(shape: Shape) -> bool:
    return not any(isinstance(part, Record) for part in shape.walk())


def _of_model(record: Record, writers: dict[str, Writer], *, is_option: bool) -> Writer:
    kind = record.kind
    keys = {member.name: member.written_as for member, _ in record.members}
    aliases = {name: key for name, key in keys.items() if key != name}
    # The fields that are left out if unset. In a union, a tag must stay to identify the class.
    omissible = [
        (member.name, member.field)
        for member, part in record.members
        if not (
            member.is_required or (is_option and isinstance(part, Constants) and part.is_single)
        )
    ]

    def write(value: Any) -> Any:
        if type(value) is not kind or value.__pydantic_extra__:
            return _leaf(value)
        fields, given = value.__dict__, value.__pydantic_fields_set__
        if len(fields) != len(writers):  # It has a cached property, for example.
            raise Unusual
        data = fields.copy()
        for name, item in fields.items():
            if type(item) not in _SCALARS:
                data[name] = writers[name](item)
        for name, field in omissible:
            if name not in given and is_default(field, fields[name], data[name]):
                del data[name]
        return {aliases.get(name, name): item for name, item in data.items()} if aliases else data

    return write


def _of_dataclass(kind: type, writers: dict[str, Writer]) -> Writer:
    def write(value: Any) -> Any:
        if type(value) is not kind:
            return _leaf(value)
        data = {}
        for name, write_field in writers.items():
            item = getattr(value, name)
            data[name] = item if type(item) in _SCALARS else write_field(item)
        return data

    return write


def _of_typed_dict(writers: dict[str, Writer]) -> Writer:
    def write(value: Any) -> Any:
        if type(value) is not dict or not all(type(key) is str and key in writers for key in value):
            return _leaf(value)
        return {name: writers[name](item) for name, item in value.items()}

    return write


def _of_items(write_item: Writer) -> Writer:
    def write(value: Any) -> Any:
        if type(value) is list or type(value) is tuple:
            data = []
            for item in value:  # In Python 3.11, a comprehension is slower.
                data.append(item if type(item) in _SCALARS else write_item(item))  # noqa: PERF401
            return data
        if type(value) is set or type(value) is frozenset:
            for item in value:
                _leaf(item)  # Only to raise `Unusual` for an item that is not simple.
            return plain(value)  # It sorts the items.
        return _leaf(value)

    return write


def _of_entries(write_item: Writer) -> Writer:
    def write(value: Any) -> Any:
        if type(value) is not dict:
            return _leaf(value)
        data = {}
        for key, item in value.items():
            if type(key) is not str:
                return with_text_keys([(_leaf(key), write_item(value[key])) for key in value])
            data[key] = item if type(item) in _SCALARS else write_item(item)
        return data

    return write


def _anything(value: Any) -> Any:
    """Write a value in whose place no record is expected."""
    return _any_entries(value) if type(value) is dict else _any_items(value)


_any_entries = _of_entries(_anything)
_any_items = _of_items(_anything)


def _leaf(value: Any) -> Any:
    kind = type(value)
    if kind in _TEXTS:
        return _TEXTS[kind](value)
    if kind in _SCALARS:
        return value
    if isinstance(value, Enum) and type(value._value_) in _SCALARS:
        return _of_enum(value)
    raise Unusual
