"""Random records with what applications add to them, and values that are not always exact."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Sequence
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, Literal, NotRequired, Union
from uuid import UUID

import pydantic
from pydantic import AfterValidator, ConfigDict, Field, Json, PlainSerializer
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

from tests.conversion.generated_types import KEYS, SIMPLE, Colour, Level, Size, Type, Types

EAST = timezone(timedelta(hours=5, minutes=30))
USUAL = {
    int: [0, 1, 2**63],
    str: ["", "red", "1.000"],
    bool: [True, False],
    float: [0.5, 1, -0.0],
    Decimal: [Decimal("1.10"), Decimal("1E+3"), Decimal("-0.000000012")],
    date: [date(1, 2, 3), date(2030, 1, 31)],
    datetime: [*SIMPLE[datetime], datetime(2030, 1, 31, tzinfo=EAST), datetime.min],  # noqa: DTZ901
    Any: [None, 1, {"a": [1, (2,)], 3: Colour.RED}, {Level.LOW, 2}, date(2030, 1, 31)],
    Literal["a", "b"]: ["a", "b"],
    Annotated[int, Field(gt=0)]: [1, 2],
    Annotated[Decimal, Field(max_digits=5)]: [Decimal("9.90")],
    Annotated[str, AfterValidator(str.lower)]: ["a"],
    int | str: [1, "1"],
} | {kind: SIMPLE[kind] for kind in (UUID, bytes, time, timedelta, Colour, Size, Level)}
RARE = SIMPLE | {
    Annotated[int, PlainSerializer(str)]: [1],
    Annotated[int, Field(exclude=True)]: [1],
    Annotated[int, Field(alias="other")]: [1],
    Annotated[str, AfterValidator(lambda text: f"{text}!")]: ["a"],
    Json[list[int]]: [[1]],
    Literal["small", Size.SMALL]: ["small", Size.SMALL],
    int | Level: [1, Level.LOW],
    Sequence[int]: [[1], (1,)],
}
STRAYS = (None, "5", 5, True, Size.SMALL, [1], {}, {b"a": 1}, {1: 0, "1": 0})
CONFIGS = (
    {"strict": True},
    {"extra": "allow"},
    {"frozen": True},
    {"use_enum_values": True},
    {"str_to_upper": True},
    {"alias_generator": to_camel},
    {"ser_json_timedelta": "float"},
)
NAMES = ("dry_run", "type", "metadata", "default")  # Pydantic's schemas have such keys too.


class EverydayTypes(Types):
    """Most of its types and values are usual. Each oddity is rare, so that it often comes alone."""

    def any(self, depth):
        kinds = (self.simple, self.simple, self.container, self.optional, self.tagged, self.record)
        made = self.random.choice(kinds)(depth - 1) if depth else self.simple()
        return Type(
            made.hint, lambda: self.random.choice(STRAYS) if self._rarely(100) else made.value()
        )

    def simple(self, _depth=0, among=None):
        return super().simple(among=among or (RARE if self._rarely() else USUAL))

    def tagged(self, depth):
        options = [self.record(depth, self._fields(depth) | {"kind": _tag(n)}) for n in "ab"]
        options += [self.simple(among=KEYS)] * self._rarely()
        hint = Union[tuple(each.hint for each in options)]  # noqa: UP007
        return Type(hint, lambda: self.random.choice(options).value())

    def record(self, depth, fields=None):
        fields = fields or self._fields(depth)
        make = self.random.choice([self.model] * 3 + [self._dataclass] * 3 + [self._typed_dict])
        return make(depth, fields)

    def model(self, _depth, fields):
        definitions = {key: (each.hint, self._default(each)) for key, each in fields.items()}
        members = {
            "model_config": ConfigDict(self.random.choice(CONFIGS) if self._rarely(5) else {})
        }
        members |= self.random.choice(_oddities(next(iter(fields)))) if self._rarely(5) else {}
        base = type("Base", (pydantic.BaseModel,), members)
        kind = pydantic.create_model(self._name(), __base__=base, **definitions)

        def value():
            keys = [k for k, f in kind.model_fields.items() if f.is_required() or self._rarely(2)]
            model = self._class(kind).model_construct()
            vars(model).update({key: fields[key].value() for key in keys})
            model.model_fields_set.update(
                keys[self._rarely() :]
            )  # The first may be changed in place.
            if self._rarely(2):
                getattr(model, "cached", None)
            if model.model_extra is not None and self._rarely(2):
                model.more = 1
            if model.__pydantic_private__ and self._rarely(2):
                model._private = 1
            return model

        return Type(kind, value)

    def _default(self, made):
        return self.random.choice(
            [
                Field(),
                Field(made.value()),
                Field(None),
                Field(default_factory=list),
                Field(default_factory=functools.partial(lambda each: each, made.value())),
                Field(**self._aliases("key")) if self._rarely(3) else Field(),
            ]
        )

    def _dataclass(self, _depth, fields):
        declared = [
            (key, each.hint, dataclasses.field(compare=not self._rarely(), kw_only=self._rarely(4)))
            for key, each in fields.items()
        ]
        members = {"__eq__": _always_equal} if self._rarely() else {}
        if self._rarely():
            members["__post_init__"] = lambda self: setattr(self, declared[0][0], None)
        kind = dataclasses.make_dataclass(
            self._name(), declared, namespace=members, eq=not self._rarely(), slots=self._rarely(4)
        )
        if self._rarely():
            kind = pydantic.dataclasses.dataclass(kind)

        def value():
            record = object.__new__(self._class(kind))
            for key, each in fields.items():
                setattr(record, key, each.value())
            return record

        return Type(kind, value)

    def _typed_dict(self, _depth, fields):
        hints = {key: each.hint for key, each in fields.items()} | {"rare": NotRequired[int]}

        def value():
            more = {"unknown": 1} if self._rarely() else {}
            return {key: each.value() for key, each in reversed(fields.items())} | more

        return Type(TypedDict(self._name(), hints), value)

    def _class(self, kind):
        return type("Sub", (kind,), {"__eq__": _always_equal}) if self._rarely(30) else kind

    def _fields(self, depth):
        return {
            key: self.any(depth) for key in self.random.sample(NAMES, self.random.randint(1, 3))
        }

    def _rarely(self, once_in=15):
        return self.random.randrange(once_in) == 0


def _tag(name):
    return Type(Literal[name], lambda: name)


def _always_equal(_one, _other):
    return True


def _nothing(self):  # noqa: ARG001 - Pydantic looks at the name.
    return {}


def _oddities(field):
    return [
        {"__eq__": _always_equal},
        {"_private": pydantic.PrivateAttr(0)},
        {"cached": functools.cached_property(lambda _self: 1)},
        {"computed": pydantic.computed_field(property(lambda _self: 1), return_type=int)},
        {"write": pydantic.field_serializer(field, check_fields=False)(lambda _self, it: [it])},
        {"write": pydantic.model_serializer(_nothing)},
        {"read": pydantic.field_validator(field, check_fields=False)(lambda _cls, _it: None)},
    ]
