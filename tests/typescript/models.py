"""Values with every type that docs/reference/types.md lists."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from pathlib import Path
from typing import Annotated, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID

from pydantic import BaseModel, Field, computed_field

from quorate import Encrypted

Wide = Annotated[int, Field(ge=-(2**63), lt=2**64)]


class Colour(Enum):
    RED = "red"
    GREEN = 2


class Rights(Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: float
    y: float = 0.0


class Options(TypedDict):
    name: str
    note: NotRequired[str]


class Cat(BaseModel):
    """A comment must not end at */ or go on."""

    kind: Literal["cat"] = "cat"
    lives_left: int = Field(9, alias="livesLeft")

    @computed_field
    def is_old(self) -> bool:
        return self.lives_left < 2


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"
    tag: Wide


Pet = Annotated[Cat | Dog, Field(discriminator="kind")]


@dataclass
class Tree:
    label: bytes
    children: list[Tree]


@dataclass
class Everything:
    text: str
    flag: bool
    small: int
    wide: Wide
    real: float
    price: Decimal
    content: bytes
    moment: datetime
    day: date
    clock: time
    span: timedelta
    uuid: UUID
    path: Path
    colour: Colour
    point: Point
    pair: tuple[str, Wide]
    tags: frozenset[str]
    by_name: dict[str, bytes | None]
    by_number: dict[int, Decimal]
    by_colour: dict[Colour, bool]
    rights: Rights
    options: Options
    pets: list[Pet]
    tree: Tree


@dataclass
class Line:
    price: Decimal
    quantity: int = 1
    due: date | None = None


@dataclass
class Plan:
    start: time | None = None
    length: timedelta | None = None
    by_colour: dict[Colour, int] | None = None
    by_number: dict[int, int] | None = None
    by_day: dict[date, int] | None = None
    rights: Rights | None = None


class Labels(BaseModel, extra="allow"):
    name: str = ""


@dataclass
class Customer:
    country: str
    iban: Encrypted[str]


@dataclass
class Paid:
    paid: bool = True


@dataclass
class Declined:
    reason: str


@dataclass
class Receipt:
    total: Decimal
    notes: list[str] = field(default_factory=list)
