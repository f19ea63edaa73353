"""Shapes: trees that mirror an annotation, with one node for each type in it.

A shape adjusts plain data for pydantic, and checks that a value *arrives* as it was *sent*, which
means that reading its plain form gives the same value. This module has the base classes, the shapes
without parts, and the helpers for that check.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import Enum
from functools import cached_property
from re import Pattern
from types import NoneType
from typing import Any, Protocol, get_args, get_origin

from quorate.conversion.non_finite import as_text
from quorate.conversion.values import plain

SCALARS = (NoneType, bool, int, float, str, bytes)


class Changed(Exception):
    """A part of a value would arrive as another value."""

    def __init__(self, sent: object, arrived: object) -> None:
        self.sent = sent
        self.arrived = arrived
        self.path: list[object] = []  # The fields and indexes that lead to the part.
        self.is_in_union = False
        self.is_in_table = False


class Shape:
    """A type that says nothing about its values, such as `Any`. Subclasses are the other types."""

    has_pydantic_keys = False  # Whether pydantic chooses the keys of its plain form.

    def __init__(self, hint: Any) -> None:
        self.hint = hint

    @property
    def parts(self) -> Iterable[Shape]:
        """The shapes directly inside this one."""
        return ()

    @property
    def choices(self) -> list[Any]:
        """The plain forms of its values, if the type lists them."""
        return []

    def walk(self) -> list[Shape]:
        """This shape and all shapes inside it, each once. A type may contain itself."""
        found: list[Shape] = [self]
        for shape in found:
            found.extend(part for part in dict.fromkeys(shape.parts) if part not in found)
        return found

    @cached_property
    def needs_preparing(self) -> bool:
        """Whether `prepared` can change any data."""
        return any(shape.is_irregular for shape in self.walk())

    @cached_property
    def has_models(self) -> bool:
        """Whether `trimmed` can change any data."""
        return any(shape.has_pydantic_keys for shape in self.walk())

    @property
    def is_irregular(self) -> bool:
        """Whether pydantic may misread the plain form of this shape, apart from its parts."""
        return False

    def holds(self, value: Any) -> bool:  # noqa: ARG002
        """Whether *value* has this type. Instances of classes are not examined inside."""
        return True

    def may_be(self, data: Any) -> bool:  # noqa: ARG002
        """Whether the plain value *data* looks like one of this type, at a glance."""
        return True

    def prepared(self, data: Any) -> Any:
        """Return *data* in a form that pydantic reads correctly. *data* itself is not changed.

        Raises:
            ValueError: *data* is a result that several types of a union could have written.
        """
        return data

    def trimmed(self, value: Any, data: Any, *, keeps_unset: bool) -> Any:  # noqa: ARG002
        """Return *data*, the plain form of *value*, as the input from which *value* was made.

        Fields of models get the keys from which they are read. Unset fields are left out if the
        reader's default gives the same value; with *keeps_unset*, only if that value is None.
        """
        return data

    def check(self, sent: Any, arrived: Any) -> None:
        """Compare a value with what was read from its plain form.

        Parts of *sent* that do not have their annotated type are meant to be converted.

        Raises:
            Changed: a part that has its annotated type has changed.
        """


class Simple(Shape):
    """A class whose instances have no parts, such as `int`, `date` or an enumeration."""

    @property
    def choices(self) -> list[Any]:
        return [member.value for member in self.hint] if issubclass(self.hint, Enum) else []

    @cached_property
    def _by_data(self) -> list[tuple[Any, Any]]:
        """(plain form, value) for each value of an enumeration that differs from its plain form."""
        choices = self.choices
        pairs = []
        for value in choices:
            with suppress(TypeError, ValueError, OverflowError):  # It cannot be sent.
                if type(value) not in SCALARS and (form := plain(value)) not in choices:
                    pairs.append((form, value))
        return pairs

    @property
    def is_irregular(self) -> bool:
        return bool(self._by_data)

    def prepared(self, data: Any) -> Any:
        for form, value in self._by_data:
            if form == data:
                return value
        return data

    def holds(self, value: Any) -> bool:
        return isinstance(value, self.hint)

    def may_be(self, data: Any) -> bool:
        if self.hint is NoneType or data is None:
            return type(data) is self.hint
        return not isinstance(data, dict | list) or self.prepared(data) is not data

    def check(self, sent: Any, arrived: Any) -> None:
        kind = self.hint
        if isinstance(sent, kind) and not (isinstance(arrived, kind) and is_equal(sent, arrived)):
            raise Changed(sent, arrived)


class Constants(Shape):
    """A `Literal`."""

    @property
    def is_single(self) -> bool:
        """Whether it has only one value."""
        return len(self._by_data) == 1

    @property
    def choices(self) -> list[Any]:
        return [form for form, _ in self._by_data]

    @cached_property
    def _by_data(self) -> list[tuple[Any, Any]]:
        # Plain constants come first, so that they stay as they are.
        values = sorted(get_args(self.hint), key=lambda value: isinstance(value, Enum))
        return [(plain(value), value) for value in values]

    @property
    def is_irregular(self) -> bool:
        return any(isinstance(value, Enum) for value in get_args(self.hint))

    def holds(self, value: Any) -> bool:
        return any(type(item) is type(value) and item == value for item in get_args(self.hint))

    def may_be(self, data: Any) -> bool:
        return any(form == data for form, _ in self._by_data)

    def prepared(self, data: Any) -> Any:
        for form, value in self._by_data:
            if type(form) is type(data) and form == data:
                return value
        return data

    def check(self, sent: Any, arrived: Any) -> None:
        if self.holds(sent) and (type(sent) is not type(arrived) or sent != arrived):
            raise Changed(sent, arrived)


class Validated(Shape):
    """An `Annotated` type with the user's own validator, which is meant to change values."""

    def __init__(self, hint: Any, inner: Shape) -> None:
        super().__init__(hint)
        self._inner = inner

    @property
    def parts(self) -> Iterable[Shape]:
        return (self._inner,)

    def holds(self, value: Any) -> bool:
        return self._inner.holds(value)

    def may_be(self, data: Any) -> bool:
        return self._inner.may_be(data)

    def prepared(self, data: Any) -> Any:
        return self._inner.prepared(data)

    def trimmed(self, value: Any, data: Any, *, keeps_unset: bool) -> Any:
        return self._inner.trimmed(value, data, keeps_unset=keeps_unset)

    def check(self, sent: Any, arrived: Any) -> None:
        # The validator may change the value, so only a change to another class is examined.
        if type(sent) is not type(arrived) and self.holds(arrived):
            self._inner.check(sent, arrived)


class ShapeOf(Protocol):
    """Makes the shapes of one annotation."""

    is_result: bool
    alias_generator: Any  # That of the nearest pydantic class around the shapes, or None.

    def within(self, kind: type) -> ShapeOf:
        """What makes the shapes of the fields of a pydantic class."""

    def __call__(self, hint: Any) -> Shape:
        """The shape of a part of the annotation."""

    def converter(self, shape: Shape) -> Callable[[object], Any]:
        """The function with which pydantic converts data to this shape's type alone."""


class Composite(Shape):
    """A shape with parts. They are made on first use, because a type may contain itself."""

    def __init__(self, hint: Any, shape_of: ShapeOf) -> None:
        super().__init__(hint)
        self.kind = get_origin(hint) or hint
        self._shape_of = shape_of


def is_equal(sent: Any, arrived: Any) -> bool:
    """Whether two values without parts are equal."""
    try:
        if sent == arrived:
            return True
    except (TypeError, ValueError, ArithmeticError):  # For example, an array has no truth value.
        pass
    if type(sent) is not type(arrived) or type(sent) is Pattern:  # Its text lacks its flags.
        return False
    compares_itself = any("__eq__" in vars(base) for base in type(sent).__mro__[:-1])
    if not (compares_itself or isinstance(sent, Enum)):
        return True  # The class does not say when two instances are equal.
    # NaN is not equal to itself. Nor is a time that a change of the clocks makes ambiguous.
    try:
        return bool(as_text(plain(sent)) == as_text(plain(arrived)))
    except (TypeError, ValueError, OverflowError):
        return False


def check_parts(parts: Iterable[tuple[object, Shape, Any, Any]]) -> None:
    """Check parts, each given as its place, its shape, and its values as sent and arrived."""
    for place, shape, sent, arrived in parts:
        try:
            shape.check(sent, arrived)
        except Changed as changed:
            changed.path.insert(0, place)
            raise


def passes(shape: Shape, sent: Any, arrived: Any) -> bool:
    """Whether the shape's check finds no change."""
    try:
        shape.check(sent, arrived)
    except Changed:
        return False
    return True
