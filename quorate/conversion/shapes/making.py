"""Makes the shape of an annotation. For JSON's own types, it does not import pydantic."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from inspect import Parameter
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from quorate.conversion.shapes.base import Composite, Constants, Shape, Simple, Validated
from quorate.conversion.shapes.containers import COLLECTIONS, Entries, Items
from quorate.conversion.shapes.members import config_of, has_members
from quorate.conversion.shapes.records import Record
from quorate.conversion.shapes.unions import Choice


def shape_of(hint: Any, *, is_result: bool = False) -> Shape:
    """The shape of the annotation of a parameter, or of a result."""
    return _Shapes(is_result=is_result)(hint)


class _Shapes:
    """Makes the shapes of one annotation. It implements `ShapeOf`."""

    def __init__(self, *, is_result: bool) -> None:
        self.is_result = is_result
        self.alias_generator: Any = None
        self._by_generator = {id(None): self}  # All makers for one annotation share this.
        self._known: list[Composite] = []  # A list, because not every annotation can be hashed.
        self._converters: dict[Shape, Callable[[object], Any]] = {}

    def __call__(self, hint: Any) -> Shape:
        origin = get_origin(hint)
        if origin is Annotated:
            from quorate.conversion.pydantic_types import changes_values  # noqa: PLC0415

            inner, *notes = get_args(hint)
            return Validated(hint, self(inner)) if any(map(changes_values, notes)) else self(inner)
        if origin is Literal:
            return Constants(hint)
        if hasattr(hint, "__supertype__"):  # A NewType.
            return self(hint.__supertype__)
        bare_type = origin or (NoneType if hint is None else hint)
        kind = _kind_of_shape(bare_type)
        if not issubclass(kind, Composite):
            return kind(bare_type)
        for known in self._known:
            # Unions are equal in any order, but their order matters to pydantic.
            if known.hint == hint and get_args(known.hint) == get_args(hint):
                return known
        self._known.append(kind(hint, self))
        return self._known[-1]

    def within(self, kind: type) -> _Shapes:
        generator = config_of(kind).get("alias_generator")
        if id(generator) not in self._by_generator:
            other = self._by_generator[id(generator)] = _Shapes(is_result=self.is_result)
            other.alias_generator, other._by_generator = generator, self._by_generator
        return self._by_generator[id(generator)]

    def converter(self, shape: Shape) -> Callable[[object], Any]:
        if shape not in self._converters:
            from quorate.conversion.pydantic_types import adapter_of, converter  # noqa: PLC0415

            self._converters[shape] = converter(adapter_of(shape.hint, classes_in(shape)))
        return self._converters[shape]


def _kind_of_shape(kind: Any) -> type[Shape]:
    if kind in (Union, UnionType) or type(kind).__name__ == "TypeAliasType":
        return Choice
    if not isinstance(kind, type) or kind in (Any, object, Parameter.empty):
        return Shape
    if has_members(kind):
        return Record
    if getattr(kind, "_is_protocol", False):
        return Shape
    if issubclass(kind, Enum):
        return Simple
    if issubclass(kind, Mapping):
        return Entries
    is_abstract = kind.__module__ == "collections.abc" and issubclass(kind, Iterable)
    return Items if is_abstract or issubclass(kind, COLLECTIONS) else Simple


def classes_in(shape: Shape) -> list[type]:
    """The classes with fields or items that occur in a shape."""
    return [part.kind for part in shape.walk() if isinstance(part, Record | Items)]
