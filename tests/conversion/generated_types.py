"""Random types as applications write them, with values of these types."""

from __future__ import annotations

import dataclasses
import itertools
import typing
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from pathlib import Path
from typing import Any, Literal, NamedTuple, NotRequired, Union
from uuid import UUID

import pydantic
from pydantic import AliasChoices, AliasGenerator, AliasPath, ConfigDict, Field
from pydantic.alias_generators import to_camel

Colour = Enum("Colour", {"RED": "red", "BLUE": "blue"})
Light = Enum("Light", {"RED": "red", "GREEN": "green"})
Size = StrEnum("Size", {"SMALL": "small", "LARGE": "large"})
Level = IntEnum("Level", {"LOW": 1, "HIGH": 2})
Rank = IntEnum("Rank", {"FIRST": 1, "THIRD": 3})
Stage = Enum("Stage", {"DRAFT": 1, "DONE": -2})

KEYS = {
    int: [0, 1, -7],
    str: ["", "red", "5", "2030-01-31"],
    date: [date(2030, 1, 31), date(1970, 1, 1)],
    UUID: [UUID(int=1), UUID(int=2**100)],
    Colour: list(Colour),
    Size: list(Size),
    Stage: list(Stage),
    Level: list(Level),
    Literal["red", 3]: ["red", 3],
}
SIMPLE = KEYS | {
    bool: [True, False],
    float: [0.5, 1.0],
    bytes: [b"red", b"\xff"],
    Decimal: [Decimal(5), Decimal("1.10"), Decimal("1.000")],
    datetime: [datetime(2030, 1, 31, tzinfo=UTC), datetime(2030, 1, 31, 1, 2, 3, 4, tzinfo=UTC)],
    time: [time(1, 2)],
    timedelta: [timedelta(0), timedelta(days=-1, microseconds=3)],
    Path: [Path("red"), Path("5")],
    Light: list(Light),
    Rank: list(Rank),
    Literal[Colour.RED]: [Colour.RED],
    Literal[Colour.BLUE, Level.LOW]: [Colour.BLUE, Level.LOW],
}
CONFIGS = (
    {},
    {"strict": True},
    {"extra": "forbid"},
    {"populate_by_name": True},
    {"alias_generator": to_camel},
    {"alias_generator": AliasGenerator(serialization_alias=to_camel)},
)


class Type(NamedTuple):
    hint: Any
    value: Callable[[], Any]


class Types:
    """Makes types. `has_union` says whether one of them has several alternatives besides None."""

    def __init__(self, random):
        self.random = random
        self.has_union = False
        self._numbers = itertools.count()

    def any(self, depth):
        if depth == 0:
            return self.simple()
        kinds = (self.simple, self.container, self.optional, self.union, self.record, self.model)
        return self.random.choice(kinds)(depth - 1)

    def simple(self, _depth=0, among=SIMPLE):
        hint = self.random.choice(list(among))
        return Type(hint, lambda: self.random.choice(among[hint]))

    def container(self, depth):
        item, key = self.any(depth), self.simple(among=KEYS)

        def some(of):
            return [of.value() for _ in range(self.random.randrange(3))]

        return self.random.choice(
            [
                Type(list[item.hint], lambda: some(item)),
                Type(tuple[item.hint, ...], lambda: tuple(some(item))),
                Type(tuple[key.hint, item.hint], lambda: (key.value(), item.value())),
                Type(set[key.hint], lambda: set(some(key))),
                Type(dict[key.hint, item.hint], lambda: {k: item.value() for k in some(key)}),
            ]
        )

    def optional(self, depth):
        inner = self.any(depth)
        return Type(inner.hint | None, lambda: self.random.choice([inner.value(), None]))

    def union(self, depth):
        self.has_union = True
        if self.random.random() < 0.4:  # Classes with equal fields.
            fields = self._fields(depth)
            kinds = [self.random.choice((self.record, self.model)) for _ in range(2)]
            options = [kind(depth, fields) for kind in kinds]
        else:
            options = [self.any(depth), self.any(depth)]
            # A union with `str` is documented to keep text as it is.
            while any(str in (each.hint, *typing.get_args(each.hint)) for each in options):
                options = [self.any(depth), self.any(depth)]
        hint = Union[tuple(each.hint for each in options)]  # noqa: UP007
        return Type(hint, lambda: self.random.choice(options).value())

    def record(self, depth, fields=None):
        fields, name = fields or self._fields(depth), self._name()
        hints = {key: each.hint for key, each in fields.items()}
        kind = self.random.choice(
            [
                lambda: dataclasses.make_dataclass(name, hints.items()),
                lambda: pydantic.dataclasses.dataclass(
                    dataclasses.make_dataclass(name, hints.items())
                ),
                lambda: NamedTuple(name, list(hints.items())),
                lambda: typing.TypedDict(name, hints | {"rare": NotRequired[int]}),
            ]
        )()
        return Type(kind, lambda: kind(**{key: each.value() for key, each in fields.items()}))

    def model(self, depth, fields=None):
        fields = fields or self._fields(depth)
        defaults = {key: each.value() for key, each in fields.items() if self.random.random() < 0.5}
        definitions = {
            key: (each.hint, Field(defaults.get(key, ...), **self._aliases(key)))
            for key, each in fields.items()
        }
        config = ConfigDict(**self.random.choice(CONFIGS))
        kind = pydantic.create_model(self._name(), __config__=config, **definitions)

        def value():
            given = [key for key in fields if key not in defaults or self.random.random() < 0.5]
            model = kind.model_construct()
            for key in given:
                setattr(model, key, fields[key].value())
            return model

        return Type(kind, value)

    def _aliases(self, key):
        return self.random.choice(
            [
                {},
                {},
                {"alias": f"{key}!"},
                {"serialization_alias": f"{key}>"},
                {"validation_alias": f"{key}<"},
                {"serialization_alias": f"{key}>", "validation_alias": f"{key}<"},
                {"validation_alias": AliasChoices(AliasPath("list", 0), f"{key}?")},
                {"validation_alias": AliasPath("nested", key)},
            ]
        )

    def _fields(self, depth):
        return {key: self.any(depth) for key in ("dry_run", "id")[: self.random.randint(1, 2)]}

    def _name(self):
        return f"Class{next(self._numbers)}"
