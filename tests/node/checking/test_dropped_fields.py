"""A saved field counts as dropped only if no part of the annotated type reads it."""

from dataclasses import dataclass
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import pytest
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

from quorate.gateway.conversion.annotations import Annotation
from quorate.node.checking.dropped_fields import dropped_fields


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
        (Root, [OLD], ["Item.old"]),
        (Card | Cash, {"kind": "card", **OLD}, ["Card.old"]),
        (Card | Cash, {"kind": "cash", **OLD}, []),
        (Item | Named, OLD, ["Item.old"]),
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
