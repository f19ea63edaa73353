"""A saved field counts as dropped only if no part of the annotated type reads it."""

from dataclasses import dataclass, field
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import pytest
import typing_extensions
from pydantic import (
    AliasChoices,
    AliasPath,
    BaseModel,
    BeforeValidator,
    Field,
    RootModel,
    field_validator,
    model_validator,
)

from quorate.conversion.annotations import Annotation
from quorate.conversion.dropped_fields import dropped_fields


@dataclass
class Item:
    new: int = 0


class Typed(TypedDict, total=False):
    new: int


class Pair(NamedTuple):
    number: int
    item: Item


class Model(BaseModel):
    new: int = 0


class Aliased(BaseModel):
    new: int = Field(0, validation_alias=AliasChoices("new", "old"))


class Deep(BaseModel):
    new: int = Field(0, validation_alias=AliasPath("inner", "old"))


class Open(BaseModel, extra="allow"):
    pass


class Migrating(Model):
    @model_validator(mode="before")
    @classmethod
    def migrate(cls, data):
        return {"new": data["old"]}


def migrated(data):
    return {"new": data["old"]}


class MigratingFields(BaseModel):
    one: Item
    other: Annotated[Item, BeforeValidator(migrated)]
    migrate = field_validator("one", mode="before")(migrated)


class Root(RootModel[list[Item]]):
    pass


@dataclass
class Card:
    kind: Literal["card"]


@dataclass
class Cash:
    kind: Literal["cash"]
    old: int = 0


@dataclass
class Named:
    name: str
    old: int = 0


BOTH = AliasChoices("new", "old")
Renamed = Annotated[int, Field(validation_alias=BOTH)]


@dataclass
class InNote:
    new: Renamed = 0


@dataclass
class InDefault:
    new: int = Field(0, validation_alias=BOTH)


@dataclass
class InMetadata:
    new: int = field(default=0, metadata={"validation_alias": BOTH})


@dataclass
class OnlyOld:
    new: Annotated[int, Field(alias="old")] = 0


@dataclass
class MigratingItem(Item):
    @model_validator(mode="before")
    @classmethod
    def migrate(cls, data):
        return {"new": data.get("old", data.get("new"))}


class RenamedTyped(TypedDict, total=False):  # Its alias has an effect only from Python 3.12 on.
    new: Renamed


class RenamedExtended(typing_extensions.TypedDict, total=False):
    new: Renamed


class RenamedTuple(NamedTuple):
    new: Renamed = 0


@dataclass
class Outer:
    new: Annotated[Item, Field(validation_alias=BOTH)]


OLD = {"old": 1}


@pytest.mark.parametrize(
    ("hint", "value", "dropped"),
    [
        (Item, {"new": 1}, []),
        (Item, OLD, ["Item.old"]),
        (Typed, OLD, ["Typed.old"]),
        (Model, OLD, ["Model.old"]),
        (Item | None, OLD, ["Item.old"]),
        (list[Item], [OLD, OLD], ["Item.old"]),
        (dict[str, Item], {"key": OLD}, ["Item.old"]),
        (Pair, [1, OLD], ["Item.old"]),
        (Pair, {"number": 1, "item": OLD}, ["Item.old"]),
        (Outer, {"old": OLD}, ["Item.old"]),
        (Outer | Named, {"old": {}}, []),
        (Root, [OLD], ["Item.old"]),
        (Card | Cash, {"kind": "card", **OLD}, ["Card.old"]),
        (Card | Cash, {"kind": "cash", **OLD}, []),
        (Item | Named, {"new": 1, **OLD}, ["Item.old"]),
        (Aliased, OLD, []),
        (Deep, {"inner": OLD}, []),
        (Open, OLD, []),
        (Migrating, OLD, []),
        (MigratingFields, {"one": OLD, "other": OLD}, []),
        (Annotated[Item, BeforeValidator(migrated)], OLD, []),
        (dict[str, int], OLD, []),
        (Any, OLD, []),
    ],
)
def test_the_fields_that_no_class_reads_are_named(hint, value, dropped):
    annotation = Annotation(hint, owner="a test")
    annotation.read(value)

    assert dropped_fields(annotation, value) == dropped


@pytest.mark.parametrize("key", ["old", "new"])
@pytest.mark.parametrize(
    "hint",
    [
        *(InNote, InDefault, InMetadata, OnlyOld, MigratingItem),
        *(RenamedTyped, RenamedExtended, RenamedTuple),
    ],
)
def test_a_renamed_field_counts_as_dropped_exactly_if_its_value_is_lost(hint, key):
    annotation = Annotation(hint, owner="a test")
    read = annotation.read({key: 5})
    is_kept = (read.get("new") if isinstance(read, dict) else read.new) == 5

    assert dropped_fields(annotation, {key: 5}) == ([] if is_kept else [f"{hint.__name__}.{key}"])
