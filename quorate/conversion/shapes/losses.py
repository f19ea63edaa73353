"""Finds the parts of a value that arrive as another type, such as a `Decimal` annotated `Any`.

A plain tuple counts as a list. Messages quote no value.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Mapping, MutableMapping
from contextlib import suppress
from copy import copy
from datetime import datetime, timedelta
from enum import Enum
from itertools import chain, compress, count, repeat
from numbers import Real
from operator import is_
from pathlib import Path
from types import NoneType
from typing import Any

from quorate.conversion.refusals import UNSENDABLE, place_of
from quorate.conversion.shapes.base import SCALARS, Shape, Simple
from quorate.conversion.shapes.containers import COLLECTIONS, Entries, Items
from quorate.conversion.shapes.members import config_of, has_members
from quorate.conversion.shapes.records import Record
from quorate.conversion.shapes.unions import Choice
from quorate.conversion.values import plain, simplified

_SCALARS = frozenset(SCALARS)
_TEXT = frozenset({str})
_ANY = Shape(Any)
_CONTAINERS = frozenset({list, tuple, dict})
_MANY = 16  # From this many parts on, a container is first checked level by level.
_LEVELS_MAX, _LEVEL_PARTS_MAX = 32, 2_000_000  # For that check: a value may contain itself.
_GETTERS_OF_ALL = ("getlist", "getall", "get_list")  # As in Django, aiohttp and httpx.
# Messages name these bases, as annotations do, and not subclasses such as pandas' Timestamp.
_BASES = (Path, set, frozenset, datetime, timedelta)


class Loss(Exception):
    """A part of a value that the receiver gets in another type than it expects."""

    def __init__(self, what: str, *, hint: str = "", advice: str = "") -> None:
        self.what = what
        self.hint = hint  # The annotation that would bring the part back, if there is one.
        self.advice = advice
        self.path: list[object] = []

    def described(self, *, is_secret: bool) -> str:
        """Say where it is, what happens, and what helps."""
        where = f"in {place_of(self.path)}, " if self.path and not is_secret else ""
        if not self.hint:
            advice = self.advice
        elif all(type(step) is int for step in self.path):
            advice = f"Annotate {'the items' if self.path else 'it'} with {self.hint}"
        else:
            advice = f"Annotate it with {self.hint}, as a parameter or a field of a dataclass"
        return f"{where}{self.what}. {advice}"


class LostBehaviour(Loss):
    """A part that arrives equal, but acts differently."""


class Losses:
    """Searches the values of one annotation for losses.

    If *is_converted* is false, the annotation has only JSON's types. A part of another type is then
    a loss too, unless *allows_misfits* is true.
    """

    def __init__(self, shape: Shape, *, is_converted: bool, allows_misfits: bool) -> None:
        self._shape = shape
        self._is_converted = is_converted
        self._allows_misfits = allows_misfits
        self._takes_levels = True
        # The shapes in which a loss can occur. The search skips all others.
        self._searched = {_ANY} | {
            part for part in shape.walk() if not is_converted or any(map(_may_lose, part.walk()))
        }
        self.are_possible = shape in self._searched

    def first_in(self, value: Any) -> Loss | None:
        """The first loss. None if there is none, or if a part before it cannot be sent at all."""
        try:
            self._search(self._shape, value)
        except Loss as loss:
            return loss
        except (*UNSENDABLE, RecursionError):
            pass
        return None

    def _search(self, shape: Shape, value: Any) -> None:
        """Raise the first `Loss` in *value*. The methods `_in_…` do so for one kind of shape."""
        if shape not in self._searched:
            return
        if type(value) in _CONTAINERS and len(value) >= _MANY and self._takes_levels:
            self._in_many(shape, value)
        elif _is_open(shape):
            self._in_anything(value)
        elif not self._is_converted:
            self._in_json(shape, value)
        elif isinstance(shape, Choice):
            self._in_choice(shape, value)
        elif isinstance(shape, Record):
            self._in_record(shape, value)
        else:
            self._in_container(shape, value)

    def _in_many(self, shape: Shape, value: Any) -> None:
        has_misfits = not (self._is_converted or self._allows_misfits)
        if not _are_plain(shape if has_misfits else _ANY, [value], _LEVELS_MAX):
            by_parts = copy(self)
            by_parts._takes_levels = False  # Or each level would be checked once for each above it.
            by_parts._search(shape, value)

    def _in_parts(
        self, steps: Iterable[object], shapes: Iterable[Shape], parts: Iterable[Any]
    ) -> None:
        for step, shape, part in zip(steps, shapes, parts, strict=False):
            kind = type(part)
            if kind in _SCALARS and (kind is shape.hint or type(shape) is Shape):
                continue
            try:
                self._search(shape, part)
            except Loss as loss:
                loss.path.insert(0, step)
                raise

    def _in_anything(self, value: Any) -> None:
        if isinstance(value, list) or type(value) is tuple:
            if not _SCALARS.issuperset(map(type, value)):
                self._in_parts(count(), repeat(_ANY), value)
        elif isinstance(value, dict | Mapping):
            _check_keys(value)
            if type(value) is not dict:
                _check_defaults(value)
                _check_lookup(value)
            if not _SCALARS.issuperset(map(type, value.values())):
                self._in_parts(value, repeat(_ANY), value.values())
        elif isinstance(value, Enum) or not isinstance(value, SCALARS):
            arrived = plain(value)
            is_numpys = isinstance(arrived, Real) and hasattr(value, "dtype")
            if not is_numpys:
                raise _change(value, arrived)
        elif type(value) is not str:
            _check_markup(value)

    def _in_json(self, shape: Shape, value: Any) -> None:
        _check_markup(value)
        simple = simplified(value)
        if simple is not value and isinstance(value, Mapping):
            _check_lookup(value)
        options = shape.parts if isinstance(shape, Choice) else [shape]
        losses = []  # One option without a loss is enough.
        for option in options:
            try:
                if _is_open(option):
                    return self._in_anything(value)
                if _takes(option, simple):
                    return self._in_container(option, simple)
            except Loss as loss:
                losses.append(loss)
        if losses:
            raise losses[0]
        self._in_anything(value)  # No option takes the value, so it arrives as if unannotated.
        if self._allows_misfits:
            return None
        actual = _name(type(value))
        expected = " | ".join(_name(getattr(part, "kind", part.hint)) for part in options)
        raise Loss(
            f"{expected} is annotated, but {actual} is sent, and is not converted",
            advice=f"Convert it, or annotate {expected} | {actual}",
        )

    def _in_container(self, shape: Shape, value: Any) -> None:
        if isinstance(shape, Items) and isinstance(value, COLLECTIONS):
            shapes = shape.parts if shape.is_fixed else repeat(shape.parts[0])
            self._in_parts(count(), shapes, value)
        elif isinstance(shape, Entries) and isinstance(value, Mapping):
            keys, values = shape.parts
            if type(value) is not dict:
                _check_lookup(value)
            if _is_open(keys) or (isinstance(keys, Choice) and keys.takes_text):
                _check_keys(value)
            if values in self._searched:
                self._in_parts(value, repeat(values), value.values())

    def _in_choice(self, choice: Choice, value: Any) -> None:
        if type(value) in _SCALARS:
            return
        if any(map(_is_open, choice.parts)):
            self._in_anything(value)
            return
        held = (part for part in choice.options if len(choice.options) == 1 or part.holds(value))
        if (option := next(held, None)) is None:
            return
        if choice.takes_text and option.hint is not str and type(simplified(value)) is str:
            what = f"{_name(type(value))} arrives as str"
            raise Loss(what, advice="Remove str from the union, or send a str")
        self._search(option, value)

    def _in_record(self, record: Record, value: Any) -> None:
        is_instance = not record.is_dict and isinstance(value, record.kind)
        fields = record.fields_of(value) if is_instance else value
        if not isinstance(fields, Mapping):
            return
        for member, shape in record.members:
            if shape in self._searched and member.name in fields:
                self._in_parts([member.name], [shape], [fields[member.name]])
        if is_instance and record.is_model and value.__pydantic_extra__:
            self._in_anything(value.__pydantic_extra__)
        if is_instance and record.is_table:
            _check_row(record, fields)


def check_repeated_keys(entries: Mapping[Any, Any]) -> None:
    """Raise `LostBehaviour` if a key has several values, as it may in a form or a query string."""
    kind = type(entries)
    with suppress(LookupError, AttributeError):  # Its methods may mean something else.
        getter = next((name for name in _GETTERS_OF_ALL if hasattr(kind, name)), None)
        if getter and any(len(getattr(entries, getter)(key)) > 1 for key in entries):
            raise LostBehaviour(
                f"{_name(kind)} arrives as dict, with only one value for each key",
                advice=f"Send {{key: it.{getter}(key) for key in it}} as a dict[str, list[str]]",
            )


def _are_plain(shape: Shape, values: list[Any], levels: int) -> bool:
    """Whether it is certain that all *values* have only JSON's own types, and fit *shape*.

    It takes a whole level at a time, so that Python runs no code for each part.
    """
    kinds = set(map(type, values))
    options = shape.parts if isinstance(shape, Choice) else [shape]
    for kind in kinds:
        if kind not in _SCALARS and kind not in _CONTAINERS:
            return False
        option = next((one for one in options if _is_open(one) or _takes(one, kind())), None)
        if option is None or (isinstance(option, Items) and option.is_fixed):
            return False
        if kind in _SCALARS:
            continue
        found = values
        if len(kinds) > 1:
            found = list(compress(values, map(is_, map(type, values), repeat(kind))))
        if not levels or sum(map(len, found)) > _LEVEL_PARTS_MAX:
            return False
        if kind is dict and not _TEXT.issuperset(map(type, chain.from_iterable(found))):
            return False
        parts = list(chain.from_iterable(map(dict.values, found) if kind is dict else found))
        if not _are_plain([_ANY, *option.parts][-1], parts, levels - 1):
            return False
    return True


def _is_open(shape: Shape) -> bool:
    """Whether the type converts nothing, like `Any`."""
    return type(shape) is Shape or shape.hint is Hashable


def _may_lose(shape: Shape) -> bool:
    if isinstance(shape, Record):
        return shape.is_table or config_of(shape.kind).get("extra") == "allow"
    if isinstance(shape, Choice):
        return len(shape.options) > 1 and shape.takes_text
    if isinstance(shape, Entries):  # To search each field of the type `dict` would be too slow.
        return shape.kind in (Mapping, MutableMapping)
    return _is_open(shape)


def _takes(shape: Shape, simple: object) -> bool:
    if isinstance(shape, Simple):
        return isinstance(simple, int | float if shape.hint is float else shape.hint)
    return isinstance(simple, dict if isinstance(shape, Entries) else list | tuple)


def _check_keys(entries: Mapping[Any, Any]) -> None:
    if _TEXT.issuperset(map(type, entries)):
        return
    for key in entries:
        if not isinstance(key, str):
            plain({key: None})  # Raises if the key cannot be sent at all, which is no loss.
            kind = _name(type(key))
            raise Loss(f"a dict's keys can arrive only as str, not {kind}", hint=f"dict[{kind}, …]")


def _check_defaults(entries: Mapping[Any, Any]) -> None:
    if isinstance(entries, dict) and hasattr(type(entries), "__missing__"):
        hints: dict[type, str] = {Counter: "Counter[str]", defaultdict: "defaultdict[str, …]"}
        hint = hints.get(type(entries))
        raise LostBehaviour(
            f"{_name(type(entries))} arrives as dict, without a default for missing keys",
            advice=f"Send dict(…), or annotate it with {hint}" if hint else "Send dict(…)",
        )


def _check_lookup(entries: Mapping[Any, Any]) -> None:
    """Try the mapping out, because most classes with their own `__getitem__` act like a dict."""
    check_repeated_keys(entries)
    with suppress(LookupError, AttributeError):  # Its methods may mean something else.
        # A case-insensitive mapping finds a key in another case, although it does not list that.
        swapped = (key.swapcase() for key in entries if isinstance(key, str))
        other = next((key for key in swapped if key != key.swapcase()), None)
        if other and other in entries and other not in list(entries):
            raise LostBehaviour(
                f"{_name(type(entries))} arrives as dict, whose keys are case-sensitive",
                advice="Send {key.lower(): it[key] for key in it}, and look keys up in lower case",
            )


def _check_row(table: Record, fields: Mapping[str, Any]) -> None:
    """*fields* has only what SQLAlchemy has loaded, so this causes no query."""
    if absent := [member.name for member, _ in table.members if member.name not in fields]:
        raise Loss(
            f"{_name(table.kind)} is sent without {', '.join(absent)}",
            advice="After a commit, call session.refresh first, or send the row's id",
        )
    if loaded := [*filter(fields.get, getattr(table.kind, "__sqlmodel_relationships__", ()))]:
        raise LostBehaviour(
            f"{_name(table.kind)} is sent without its related {', '.join(loaded)}",
            advice="Send the row's id, or a model without `table=True` that has all that you need",
        )


def _check_markup(value: object) -> None:
    """Django and Jinja escape no text with `__html__`. Their `str(…)` may keep the class."""
    if isinstance(value, str) and hasattr(value, "__html__"):
        raise LostBehaviour(
            f"{_name(type(value))} arrives as str, which templates escape",
            advice='Send "".join(text), and mark it as safe where it arrives',
        )


def _change(value: object, arrived: object) -> Loss:
    name = _name(type(value))
    what = f"{name} arrives as {_name(type(arrived))}"
    becomes_list = isinstance(arrived, list) and not isinstance(value, COLLECTIONS)
    if becomes_list and not has_members(type(value)):
        return Loss(what, hint="list")  # Such as a range, which no annotation brings back.
    return Loss(what, hint=name)


def _name(kind: type) -> str:
    named = next((base for base in _BASES if issubclass(kind, base)), kind)
    return "None" if kind is NoneType else named.__name__
