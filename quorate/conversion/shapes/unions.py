"""The shape of a union: which of its types a value has."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import date, datetime
from functools import cached_property
from types import NoneType, UnionType
from typing import Any, Union, get_args

from quorate.conversion.hints import value_of_alias
from quorate.conversion.shapes.base import SCALARS, Changed, Composite, Shape, passes
from quorate.conversion.shapes.containers import Entries, Items
from quorate.conversion.shapes.members import substituted
from quorate.conversion.shapes.records import Record
from quorate.conversion.values import plain


class Choice(Composite):
    """A union, or a type alias, which has one option."""

    @cached_property
    def parts(self) -> Sequence[Shape]:
        if self.kind in (Union, UnionType):
            hints = get_args(self.hint)
        else:
            names = dict(zip(self.kind.__type_params__, get_args(self.hint), strict=False))
            hints = (substituted(value_of_alias(self.kind), names),)
        parts: list[Shape] = []
        for shape in map(self._shape_of, hints):
            parts += shape.parts if isinstance(shape, Choice) else [shape]
        return parts

    @cached_property
    def options(self) -> list[Shape]:
        """The types other than None."""
        return [shape for shape in self.parts if shape.hint is not NoneType]

    @cached_property
    def _is_mixed(self) -> bool:
        """Whether pydantic may prefer an option that `may_be` excludes, such as a NamedTuple."""
        return len(self.options) > 1 and not all(isinstance(part, Record) for part in self.options)

    @cached_property
    def takes_text(self) -> bool:
        """Whether a string stays a string."""
        return self.holds("any text")

    @cached_property
    def _is_open(self) -> bool:
        return any(type(shape) is Shape for shape in self.parts)

    @property
    def is_irregular(self) -> bool:
        unusual = [shape for shape in self.options if shape.hint not in SCALARS]
        if len(self.options) < 2 or not unusual:
            return False
        if self._shape_of.is_result:
            return True
        return not self.takes_text and not all(isinstance(shape, Composite) for shape in unusual)

    def holds(self, value: Any) -> bool:
        return any(shape.holds(value) for shape in self.parts)

    def may_be(self, data: Any) -> bool:
        return any(shape.may_be(data) for shape in self.parts)

    def prepared(self, data: Any) -> Any:
        if not self.needs_preparing or self._is_open:
            return data
        if type(data) in SCALARS and self.holds(data):
            return data
        options = [shape for shape in self.options if shape.may_be(data)]
        if len(options) == 1 and not self._is_mixed:
            return options[0].prepared(data)
        if type(data) is dict:
            fitting = [part for part in options if not isinstance(part, Record) or part.knows(data)]
            options = fitting or options
        # Results and strings always have their complete plain form. Other data may lack fields.
        if self._shape_of.is_result or type(data) is str:
            return self._by_plain_form(data, options)
        return options[0].prepared(data) if len(options) == 1 else data

    def _by_plain_form(self, data: Any, options: list[Shape]) -> Any:
        """Prepare *data* for the option whose value has exactly this plain form.

        Raises:
            ValueError: several options could have written it.
        """
        # The prepared data and the value of each such option, by the value's class and `repr`.
        found = {}
        readings: dict[type, Any] = {}  # What each option reads, even if that has another form.
        for shape in options:
            prepared = shape.prepared(data)  # If a part is ambiguous, so is the whole.
            with suppress(ValueError, TypeError, OverflowError):
                value = self._shape_of.converter(shape)(prepared)
                readings[type(value)] = value
                if len(options) == 1 or plain(value) == data:
                    found[type(value), repr(value)] = prepared, value
        records = [shape for shape in options if isinstance(shape, Record) and shape.knows(data)]
        # A dataclass that gets its aliases from the model around it cannot be tried alone.
        # Pydantic also reads an object as a NamedTuple.
        is_untried = any(shape.has_pydantic_keys and not shape.is_pydantic for shape in records)
        has_tuple = any(hasattr(shape.hint, "_fields") for shape in self.options)
        if (len(records) > 1 and (is_untried or not found)) or (is_untried and has_tuple):
            raise ValueError("several classes of the union have these fields")
        if not found and date in readings and datetime in readings and ":" in str(data):
            # Pydantic takes midnight for a day, and other languages spell it in other ways.
            found[datetime, repr(readings[datetime])] = data, readings[datetime]
        if not found:  # Perhaps another version of the program has written it.
            return options[0].prepared(data) if len(options) == 1 else data
        prepared, value = next(iter(found.values()))
        try:  # See what pydantic would choose by itself.
            chosen = self._shape_of.converter(self)(prepared)
        except ValueError:
            chosen = ...  # Not None, which may be a value of the union.
        is_unconverted = type(chosen) is type(data) and chosen == data
        if len(found) > 1 and self._shape_of.is_result and not is_unconverted:
            raise ValueError(f"it may be {' or '.join(text[:50] for _, text in found)}")
        # The user's validators expect plain data, so replace it only if that is necessary.
        return prepared if (type(chosen), repr(chosen)) in found else value

    def trimmed(self, value: Any, data: Any, *, keeps_unset: bool) -> Any:
        if not self.has_models or value is None:
            return data
        if len(self.options) == 1:
            return self.options[0].trimmed(value, data, keeps_unset=keeps_unset)
        held = [shape for shape in self.options if shape.holds(value)]
        if not held:
            return data
        shape = next((option for option in held if option.hint is type(value)), held[0])
        if isinstance(shape, Record):
            return shape.trimmed(value, data, keeps_unset=keeps_unset, is_option=True)
        return shape.trimmed(value, data, keeps_unset=keeps_unset)

    def check(self, sent: Any, arrived: Any) -> None:
        if sent is None and arrived is None:
            return
        if len(self.options) == 1 and sent is not None:
            self.options[0].check(sent, arrived)
            return
        if type(arrived) is str and self.takes_text and plain(sent) == arrived:
            return  # In a union with `str`, text stays text.
        held = [shape for shape in self.parts if shape.holds(sent)]
        if not held and type(sent) is type(arrived):  # Some of its items are to be converted.
            containers = [part for part in self.parts if isinstance(part, Items | Entries)]
            held = [shape for shape in containers if shape.holds(arrived)]
        # One type without a change is enough. Otherwise report the change that the first one sees.
        if held and not any(passes(shape, sent, arrived) for shape in held[1:]):
            try:
                held[0].check(sent, arrived)
            except Changed as changed:
                changed.is_in_union = True
                raise
