"""Finds out from a command's annotations which of its fields the codec must convert, and how.

A record in a command needs a class method `of_plain`, which builds it from its unpacked values. It
is packed as a tuple, or as its property `plain` if it has one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields
from enum import Enum
from operator import attrgetter
from types import NoneType
from typing import Any, get_args, get_origin, get_type_hints

from quorate.base.values.new_task import NewTask

NEW_TASKS: Any = tuple[NewTask, ...]  # The annotation for which the codec has its own conversion.

Convert = Callable[[Any], Any]
Conversions = list[tuple[int, Convert]]  # The position of each field that needs a conversion.


def for_packing(command: Any, special: Mapping[Any, Convert]) -> Conversions:
    """How to convert a command's fields to plain values. *special* overrides, by annotation."""
    return _conversions(command, special, _to_plain)


def for_unpacking(command: Any, special: Mapping[Any, Convert]) -> Conversions:
    """The inverse of `for_packing`.

    Raises:
        TypeError: a field has a type that cannot be built from plain values.
    """
    return _conversions(command, special, _from_plain)


def _to_plain(type_: type) -> Convert | None:
    return attrgetter("plain") if hasattr(type_, "plain") else None


def _from_plain(type_: Any) -> Convert | None:
    if type_ in (str, int, bool, bytes):
        return None
    convert: Convert | None = type_ if issubclass(type_, Enum) else getattr(type_, "of_plain", None)
    if convert is None:
        raise TypeError(f"a command cannot contain {type_.__name__}, which has no `of_plain`")
    return convert


def _conversions(
    command: Any, special: Mapping[Any, Convert], for_class: Callable[[Any], Convert | None]
) -> Conversions:
    def find(annotation: Any) -> Convert | None:
        """The conversion for one annotation; None if its values need none."""
        origin, inner = get_origin(annotation), get_args(annotation)
        if convert := special.get(annotation) or special.get(origin):
            return convert
        if origin is None:
            return for_class(annotation)
        if origin is tuple and inner[1:] == (...,):  # `tuple[X, ...]`
            convert_item = find(inner[0])
            return None if convert_item is None else lambda items: tuple(map(convert_item, items))
        if inner[1:] == (NoneType,):  # `X | None`
            convert_value = find(inner[0])
            if convert_value is None:
                return None
            return lambda value: None if value is None else convert_value(value)
        # What remains must be a tuple of fixed length, whose items need no conversion.
        if origin is not tuple or any(map(find, inner)):
            raise TypeError(f"a command cannot contain {annotation}")
        return None

    annotations = get_type_hints(command)
    found = enumerate(find(annotations[field.name]) for field in fields(command))
    return [(position, convert) for position, convert in found if convert is not None]
