"""Converts the values of one annotation to plain values and back, so that they arrive equal.

Import this module only when a value needs it, because it imports pydantic.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Set
from contextlib import suppress
from functools import cached_property, partial
from typing import Any

import msgspec

from quorate.conversion.pydantic_types import (
    adapter_of,
    converter,
    has_serializers,
    has_validators,
    json_form,
)
from quorate.conversion.refusals import UNSENDABLE
from quorate.conversion.shapes.base import Changed, Shape, Simple
from quorate.conversion.shapes.containers import Entries, Items
from quorate.conversion.shapes.late_fields import late_fields, restore
from quorate.conversion.shapes.making import classes_in, shape_of
from quorate.conversion.shapes.one_pass_writers import Writer, equality_suffices, writer_of
from quorate.conversion.shapes.records import Record
from quorate.conversion.union_members import doubts, has_rivals
from quorate.conversion.values import Ambiguous, plain, unless_encrypted

# Text that pydantic reads as another value than its writer probably meant. As a time, these numbers
# would count seconds or milliseconds since 1970.
_THOUSANDS = re.compile(r"\s*[+-]?[1-9]\d{0,2}\.000\s*")
_NO_UNIX_TIME = re.compile(r"[+-]?\d{1,8}(\.\d*)?|(19|20)\d{10}(\d\d)?")
_NUMBER = re.compile(r"\s*[+-]?\d[\d.]*\s*")

_encode = msgspec.msgpack.Encoder().encode


class Conversion:
    """Reads and writes the plain forms of one type, with pydantic and the type's shape."""

    def __init__(self, hint: Any, *, is_result: bool) -> None:
        """If pydantic does not support the type, this may raise any exception."""
        self.shape = shape_of(hint, is_result=is_result)
        self._is_result = is_result
        self._adapter = adapter_of(hint, classes_in(self.shape))
        self._convert = converter(self._adapter)
        # Whether the annotation, and not only a value's class, affects how the value is written.
        self.has_serializers = has_serializers(self._adapter.core_schema)
        self._has_rivals = has_rivals(self.shape)
        self._has_late_fields = is_result and any(map(late_fields, self.shape.walk()))
        self.has_sets = any(issubclass(kind, Set) for kind in classes_in(self.shape))

    def read(self, data: Any) -> Any:
        """Convert a plain value to the annotated type.

        Raises:
            ValueError: *data* does not fit.
        """
        value = self._convert_prepared(data) if self.shape.needs_preparing else self._convert(data)
        if self._has_rivals:
            for doubt in doubts([self.shape], data, value):
                if doubt.is_strong:
                    raise Ambiguous(str(doubt))
        if type(data) is str:
            if _NUMBER.fullmatch(data):
                _refuse_guess(data, value)
        elif type(data) is dict:  # It may be a row of a CSV file.
            for key, text in data.items():
                if type(text) is str and _NUMBER.fullmatch(text):
                    _refuse_guess(text, self._field(value, key), place=f"{key}: ")
        return value

    def _convert_prepared(self, data: Any) -> Any:
        prepared = self.shape.prepared(data)
        try:
            return self._convert(prepared)
        except ValueError:
            # The user's validator may expect the plain form of an enumeration's value.
            if any(isinstance(part, Simple) and part.is_irregular for part in self.shape.walk()):
                with suppress(ValueError):
                    return self._convert(data)
            raise

    @cached_property
    def may_change(self) -> bool:
        """Whether `read` alone may give another result than was returned."""
        return self._has_late_fields or has_validators(self._adapter.core_schema)

    def completed(self, data: Any, value: Any) -> Any:
        """*value*, which `read` has made of *data*, with the fields that `read` leaves out.

        Raises:
            ValueError: such a field does not fit.
        """
        if self._has_late_fields:
            restore(self.shape, data, value)
        return value

    def drift(self, data: Any, value: Any) -> Changed | None:
        """A part of *value*, which was read from *data*, that changes whenever it is read.

        A validator that only normalizes has no such part: it leaves its own output unchanged.
        """
        try:
            if (form := plain(value)) == data:
                return None
            again = self.completed(form, self.read(form))
            if plain(again) == form:
                return None
        except UNSENDABLE:  # Its plain form is not the one that the type reads.
            return None
        changed = self.change(value, again)
        return None if changed and self.has_serializers and self.json_forms_of(value) else changed

    def kind_of(self, value: Any) -> object:
        """A cheap key that groups similar values: their class, or the classes of their items."""
        kind = type(value)
        if kind is dict:
            is_record = isinstance(self.shape, Record)
            return len(value) if is_record else frozenset(map(type, value.values()))
        return frozenset(map(type, value)) if kind is list or kind is tuple else kind

    def one_pass_form(self, value: Any) -> Any:
        """The first of `forms_of`, if *value* is a usual one and arrives unchanged. Else None."""
        try:
            write, trusts_equality = self._one_pass_writer
            data = write(value)
            _encode(data)  # It refuses huge integers and invalid strings.
            arrived = self.read(data)
            if not (trusts_equality and value == arrived):
                if self.has_serializers and value != arrived:
                    return None
                self.shape.check(value, arrived)
        except Exception:  # noqa: BLE001 - The general way finds another form, or explains why not.
            return None
        return data

    def forms_of(self, value: Any) -> Iterator[Any]:
        """Yield plain forms of *value*. The best comes first, but may not say enough.

        Raises:
            TypeError, ValueError, OverflowError: *value* has no plain form.
        """
        data = plain(value)
        if self._is_result or not self.shape.has_models:
            yield data
            return
        yield self.shape.trimmed(value, data, keeps_unset=False)
        # A union may need the unset fields to tell its classes apart.
        yield self.shape.trimmed(value, data, keeps_unset=True)

    def json_forms_of(self, value: Any) -> list[Any]:
        """What pydantic writes as JSON for *value*, if that arrives equal. The best comes first."""
        try:
            data = plain(unless_encrypted(partial(json_form, self._adapter), value))
            forms = [data]
            if not self._is_result:
                forms.insert(0, self.shape.trimmed(value, data, keeps_unset=False))
        except Exception:  # noqa: BLE001 - The user's serializer may raise any error.
            return []
        return [form for form in forms if self._round_trips(form, value)]

    def error_of_serializer(self, value: Any) -> Exception | None:
        """What a serializer of the user raises for *value*."""
        try:
            unless_encrypted(partial(json_form, self._adapter), value)
        except Exception as error:  # noqa: BLE001 - It may raise any error.
            return error if str(error).startswith("Error calling function") else None
        return None

    def _round_trips(self, data: Any, value: Any) -> bool:
        try:
            arrived = self.read(data)
        except ValueError:
            return False
        try:
            is_same = bool(value == arrived)
        except Exception:  # noqa: BLE001 - Data frames cannot be compared, so trust the serializer.
            is_same = type(value) is type(arrived)
        return is_same and self.change(value, arrived) is None

    def is_serialized_form(self, data: Any, arrived: Any) -> bool:
        """Whether the sender has done the serializer's work, as with base64 for `Base64Bytes`."""
        return any(_normalize(form) == _normalize(data) for form in self.json_forms_of(arrived))

    def change(self, sent: Any, arrived: Any) -> Changed | None:
        """The first part of *sent* that has its annotated type, but has arrived changed."""
        try:
            self.shape.check(sent, arrived)
        except Changed as changed:
            return changed
        return None

    @cached_property
    def needs_reading_back(self) -> bool:
        """Whether a result must be read back to know that its plain form is right."""
        return self.has_serializers or any(map(_may_not_round_trip, self.shape.walk()))

    @cached_property
    def may_refuse_defaults(self) -> bool:
        """Whether a model may not take the default of a field, which pydantic never validates."""
        models = (part for part in self.shape.walk() if isinstance(part, Record) and part.is_model)
        return any(
            self.may_change or member.field.metadata or not shape.holds(member.field.default)
            for model in models
            for member, shape in model.members
            if not (member.is_required or member.field.default_factory)
        )

    def without_defaults(self, value: Any) -> list[Any]:
        """The form of a result without its unset defaults, if only that is read back. Or none."""
        with suppress(*UNSENDABLE):
            data = plain(value)
            try:
                self.read(data)
            except ValueError:
                form = self.shape.trimmed(value, data, keeps_unset=False)
                self.read(form)
                return [form]
        return []

    @cached_property
    def _one_pass_writer(self) -> tuple[Writer, bool]:
        return writer_of(self.shape), equality_suffices(self.shape)

    def _field(self, value: Any, key: str) -> Any:
        """The part of *value* that was read from *key*, or None if there is none."""
        if isinstance(value, Mapping):
            return value.get(key)
        names = (
            member.name
            for shape in (self.shape, *self.shape.parts)
            if isinstance(shape, Record) and shape.holds(value)
            for member, _ in shape.members
            if key in member.keys
        )
        return getattr(value, next(names, ""), None)


def _may_not_round_trip(shape: Shape) -> bool:
    if isinstance(shape, Record):
        return shape.is_table or bool(getattr(shape.kind, "__private_attributes__", None))
    if isinstance(shape, Entries):
        return isinstance(shape.parts[0], Record | Items)  # Such keys have no plain form.
    return None in shape.choices


def _normalize(data: Any) -> Any:
    """*data* without the differences between bytes and text, or in white space and escapes."""
    if type(data) is dict:
        return {key: _normalize(item) for key, item in data.items()}
    if type(data) is list:
        return list(map(_normalize, data))
    text = data.encode() if type(data) is str else data
    if type(text) is not bytes:
        return data
    with suppress(ValueError, RecursionError):
        text = json.dumps(json.loads(text)).encode()
    return b"".join(text.split())


def _refuse_guess(text: str, value: Any, *, place: str = "") -> None:
    """Refuse *value* if pydantic has guessed it from *text*. A user's validator may know better."""
    if type(value) is int and _THOUSANDS.fullmatch(text) and value == float(text):
        raise Ambiguous(f"{place}it may mean {value} or {value}000: write it without the point")
    if not (hasattr(value, "toordinal") and _NO_UNIX_TIME.fullmatch(text)):
        return
    # Was the number read as a Unix time? Up to 8 digits give a year up to 1973, and 12 or 14 digits
    # are meant as a date with a time, such as 203001311200.
    is_since_1970 = value.year <= 1973 or len(text) >= 12
    if is_since_1970 and f"{value:%Y%m%d}" != text[:8]:
        raise Ambiguous(f"{place}a number is no date: write it like 2030-01-31")
