"""One handler of each kind, for the calls in the other files."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any, TypedDict
from uuid import UUID

from quorate import Context, batch_task, task


@dataclass
class Order:
    id: UUID
    days: set[date]


class Options(TypedDict, total=False):
    width_px: int


def options() -> Options:
    return {"width_px": 3}


@task("pay")
def pay(_context: Context, order: Order, _amount: Decimal = Decimal(0)) -> dict[date, Order]:
    return dict.fromkeys(order.days, order)


@task("options")
def list_options(_context: Context) -> list[Options]:
    return [options()]


@task("images.resize", queue="images", timeout=60, max_attempts=5)
async def resize(context: Context, url: str, width_px: int = 100) -> bytes:
    return f"{context.task_id} {url} {width_px}".encode()


@task("sum", process=True, priority="high", backoff={"initial": 1, "jitter": 0}, limits={"cpu": 1})
def add(_context: Context, numbers: list[int]) -> int:
    return sum(numbers)


@task("tick")
def tick(_context: Context) -> None: ...


@task
def welcome(address: str, times: int = 1) -> str:
    return address * times


@task(queue="counts")
async def count(members: dict[str, Any]) -> int:
    return len(members)


@task
def nothing() -> None: ...


@task
async def loose(_context: Context, members: dict[str, Any]) -> list[Any]:
    return list(members)


@task(context=False)
def forward(anything: object) -> str:
    return str(anything)


@task
def plus(x, y):  # type: ignore[no-untyped-def]
    return x + y


@task
def total(first: int, /, *others: int, **named: str) -> int:
    return first + sum(others) + len(named)


@batch_task(size=100, wait=0.5)
async def embed(texts: list[str]) -> list[list[float]]:
    return [[len(each)] for each in texts]


@batch_task("lengths", per_tenant=True, max_attempts=2)
def measure(context: Context, texts: list[str]) -> list[int | ValueError]:
    return [len(each) or ValueError(context.items[0].task_id) for each in texts]


@batch_task(process=True)
def insert(rows: list[int]) -> None: ...
