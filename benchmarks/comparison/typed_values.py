"""Orders of 1 KB as applications write them, and the processor time to convert them.

As a program, it reads lines with keys of `conversions`, and answers each with microseconds. It must
also work with the last release.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any, Literal
from uuid import UUID, uuid4

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, field_validator

from quorate import task
from quorate.worker.kept_values import kept, kept_result

BURST = 50  # Calls that are timed together.


class Status(Enum):
    OPEN = "open"
    PAID = "paid"


@dataclass(frozen=True)
class Address:
    street: str
    zip: str
    country: str = "DE"


@dataclass
class Item:
    sku: str
    quantity: int
    price: Decimal
    tax_rate: float
    tags: list[str] = field(default_factory=list)
    note: str | None = None


@dataclass
class Order:
    placed_at: datetime
    status: Status
    currency: Literal["EUR", "USD"]
    address: Address
    items: list[Item]
    labels: dict[str, str]
    deliver_on: date | None = None
    invoice_address: Address | None = None
    id: UUID = field(default_factory=uuid4)


class AddressModel(BaseModel):
    model_config = ConfigDict(frozen=True)

    street: str = Field(max_length=100)
    zip: str = Field(pattern=r"^\d{5}$")
    country: str = "DE"

    @field_validator("street")
    @classmethod
    def strip(cls, street: str) -> str:
        return street.strip()


class ItemModel(BaseModel):
    sku: str = Field(min_length=1)
    quantity: int = Field(gt=0)
    price: Decimal = Field(ge=0)
    tax_rate: float
    tags: list[str] = Field(default_factory=list)
    note: str | None = None


class OrderModel(BaseModel):
    model_config = ConfigDict(extra="forbid")

    placed_at: datetime
    status: Status
    currency: Literal["EUR", "USD"]
    address: AddressModel
    items: list[ItemModel]
    labels: dict[str, str]
    deliver_on: date | None = None
    invoice_address: AddressModel | None = None
    id: UUID = Field(default_factory=uuid4)


ORDER = {
    "placed_at": datetime(2026, 1, 15, 9, 30, tzinfo=UTC),
    "status": "paid",
    "currency": "EUR",
    "address": {"street": "Invalidenstrasse 117", "zip": "10115"},
    "items": [
        {
            "sku": f"SKU-{1_000 + line}",
            "quantity": line + 1,
            "price": Decimal("19.99") + line,
            "tax_rate": 0.19,
            "tags": ["stock", "gift"],
        }
        for line in range(7)
    ],
    "labels": {"channel": "web", "campaign": "winter"},
    "deliver_on": date(2026, 1, 20),
}


@task
def with_dataclass(order: Order) -> Order:
    return order


@task
def with_model(order: OrderModel) -> OrderModel:
    return order


def conversions() -> Iterator[tuple[str, Callable[[], Any]]]:
    for name, handler in (("dataclass", with_dataclass), ("model", with_model)):
        order = TypeAdapter(handler.returns.hint).validate_python(ORDER)
        yield f"submit_{name}", partial(handler.submission, order)
        yield f"argument_{name}", partial(handler.read, {"order": kept(handler.encode(order))})
        yield f"result_{name}", partial(kept_result, order, handler.returns, 10_000)


def microseconds(convert: Callable[[], Any]) -> float:
    convert()  # The other version has had the processor's caches.
    began = time.process_time()
    for _ in range(BURST):
        convert()
    return (time.process_time() - began) / BURST * 1e6


if __name__ == "__main__":
    by_key = dict(conversions())
    for line in sys.stdin:
        print(microseconds(by_key[line.strip()]), flush=True)
