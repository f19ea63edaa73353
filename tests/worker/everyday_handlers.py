"""Handlers that take and return common Python types, for `test_everyday_values.py`.

They are in a separate file because one of them runs in a process, which imports this file.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import NamedTuple
from uuid import UUID

from pydantic import BaseModel, Field

from quorate import Context, task


class Size(Enum):
    SMALL = "small"
    LARGE = "large"


class Level(IntEnum):
    LOW = 1
    HIGH = 2


class Place(NamedTuple):
    row: int
    column: int


@dataclass(frozen=True)
class Item:
    name: str
    price: Decimal
    picture: bytes = b""


@dataclass
class Order:
    id: UUID
    placed: datetime
    items: list[Item]
    size: Size | None = None
    notes: dict[date, str] = field(default_factory=dict)


class Invoice(BaseModel):
    number: int = Field(alias="invoiceNumber")
    due: date
    order: Order
    seal: bytes = b"\xff\x00"


@dataclass
class Everything:
    at: datetime
    day: date
    hour: time
    span: timedelta
    price: Decimal
    id: UUID
    size: Size
    level: Level
    path: Path
    raw: bytes
    tags: set[str]
    fixed: frozenset[int]
    pair: tuple[int, str]
    place: Place
    by_number: dict[int, UUID]
    either: Item | Place | None
    invoice: Invoice


@task("everyday.everything")
def everything(_context: Context, it: Everything) -> Everything:
    assert isinstance(it, Everything)
    return it


@task("everyday.everything_in_process", process=True)
def everything_in_process(context: Context, it: Everything) -> Everything:
    assert isinstance(it, Everything)
    context.progress({"at": it.at})
    return it


@task("everyday.total")
async def total(_context: Context, order: Order, discount: Decimal = Decimal(0)) -> Decimal:
    return sum((item.price for item in order.items), -discount)


@task("everyday.later", process=True)
def later(_context: Context, start: datetime, by: timedelta) -> datetime:
    return start + by
