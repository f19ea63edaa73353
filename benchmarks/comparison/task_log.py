"""The benchmark's tasks, the same in every system: each appends its number and start to a file."""

from __future__ import annotations

import json
import os
import struct
import time
from datetime import UTC, datetime
from decimal import Decimal
from functools import cache
from pathlib import Path
from typing import Any
from uuid import UUID

from pydantic import BaseModel, Field


class Address(BaseModel):
    street: str
    zip: str
    country: str = "DE"


class Item(BaseModel):
    sku: str
    quantity: int = Field(gt=0)
    price: Decimal
    tax_rate: float
    tags: list[str] = []
    note: str | None = None


class Order(BaseModel):
    id: UUID
    placed_at: datetime
    currency: str
    address: Address
    items: list[Item]


class Invoice(BaseModel):
    number: int
    total: Decimal
    currency: str


TEXT = "x" * 100  # The argument of a small task.
ORDER = Order(  # The argument of a typed task: 1 KB as JSON.
    id=UUID("0b9f3c1e-5a47-4d2b-9c86-7e1f20a4d5b3"),
    placed_at=datetime(2026, 1, 15, 9, 30, tzinfo=UTC),
    currency="EUR",
    address=Address(street="Invalidenstrasse 117", zip="10115"),
    items=[
        Item(
            sku=f"SKU-{1_000 + line}",
            quantity=line + 1,
            price=Decimal("19.99") + line,
            tax_rate=0.19,
            tags=["stock", "gift"],
        )
        for line in range(8)
    ],
)
_FILE = Path("started-tasks")  # Workers and client have the same working directory.
_RECORD = struct.Struct("<qd")


def note(number: int, _text: str) -> int:
    """The small task."""
    _record(number)
    return number


def bill(number: int, order: Order) -> Invoice:
    """The typed task."""
    _record(number)
    total = sum(item.quantity * item.price for item in order.items)
    return Invoice(number=number, total=total, currency=order.currency)


def as_json(value: object) -> Any:
    """Convert an argument or a result for a system that carries only JSON."""
    return value.model_dump(mode="json") if isinstance(value, BaseModel) else value


def run_json(number: int, data: Any) -> Any:
    """Run the task that fits *data*, which comes from `as_json`."""
    if isinstance(data, str):
        return note(number, data)
    return as_json(bill(number, Order.model_validate(data)))


def message(number: int, data: object) -> bytes:
    """Encode task *number* as a message for RabbitMQ or NATS."""
    return json.dumps([number, as_json(data)]).encode()


def run_message(content: bytes) -> None:
    run_json(*json.loads(content))


def clear() -> None:
    _FILE.write_bytes(b"")


def count() -> int:
    return _FILE.stat().st_size // _RECORD.size


def start_times() -> dict[int, float]:
    """The start time of each task, on the monotonic clock that all processes of a host share."""
    size = count() * _RECORD.size
    return dict(_RECORD.iter_unpack(_FILE.read_bytes()[:size]))


def _record(number: int) -> None:
    os.write(_descriptor(), _RECORD.pack(number, time.monotonic()))


@cache
def _descriptor() -> int:
    return os.open(_FILE, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
