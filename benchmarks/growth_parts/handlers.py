"""The handlers of `growth.py`, written as a user would. They measure nothing."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any

from quorate import Context, Encrypted, GiveUp, batch_task, task


@dataclass(frozen=True)
class Line:
    article: str
    price: Decimal
    day: date


def line_of(number: int) -> Line:
    return Line(f"article {number}", Decimal(number) / 100, date(2030, 1, 1 + number % 28))


async def same(number: int) -> int:
    return number


async def page(number: int) -> list[dict[str, Any]]:
    """About 9 KB."""
    return [{"id": number + row, "title": f"row {row} " * 10} for row in range(100)]


async def price(line: Line) -> Decimal:
    return line.price


empty = task("growth.empty")(same)
globals().update({f"type_{n}": task(f"growth.type{n}")(same) for n in range(300)})


@task("growth.sleeps")
async def sleeps(context: Context, rounds: int) -> None:
    for number in range(rounds):
        await context.step("work", same, number)
        await context.sleep("pause", 0.001)


@task("growth.fetches")
async def fetches(context: Context, rounds: int) -> None:
    for number in range(rounds):
        await context.step("fetch", page, number)
        await context.sleep("pause", 0.05)


@task("growth.signals")
async def signals(context: Context, rounds: int) -> None:
    for _ in range(rounds):
        await context.step("work", same, await context.signal("next", int))


@task("growth.children")
async def children(context: Context, rounds: int) -> None:
    for number in range(rounds):
        await context.step("child", empty, number)


@task("growth.branches")
async def branches(context: Context, count: int) -> None:
    async def branch(number: int) -> None:
        await context.step(f"save {number}", same, await context.step(f"get {number}", empty, 1))

    await asyncio.gather(*map(branch, range(count)))


@task("growth.records")
async def records(context: Context, count: int) -> None:
    for number in range(count):
        await context.step("price", price, line_of(number))
    await context.sleep("replay", 0.01)


@task("growth.sleeper")
async def sleeper(context: Context) -> None:
    await context.sleep("a day", 86_400)


@task("growth.saga")
async def saga(context: Context, count: int) -> None:
    try:
        for number in range(count):
            await context.step("book", same, number)
        await context.signal("confirmed")
    except asyncio.CancelledError:
        for number in range(count):
            await context.step("refund", same, number)
        raise


@task("growth.overdue", timeout=0.2, backoff={"initial": 0.01})
async def overdue(context: Context) -> None:
    if context.attempt == 1:
        await asyncio.sleep(60)


@task("growth.fragile", max_attempts=100, backoff={"initial": 0.01})
async def fragile() -> None:
    if "IS_BROKEN" in os.environ:
        raise OSError("this host has no database")


@task("growth.rejected")
async def rejected(context: Context, number: int) -> None:
    if context.deliveries == 1:
        raise GiveUp(f"order {number} was rejected")


@task("growth.billing")
async def billing(context: Context, count: int) -> None:
    await context.all(context.step("charge", rejected, number) for number in range(count))


@task("growth.total")
async def total(lines: list[Line]) -> list[Line]:
    return lines


@task("growth.secret")
async def secret(text: Encrypted[str]) -> int:
    return len(text)


@task("growth.logs")
async def logs(context: Context, count: int) -> None:
    for number in range(count):
        context.log.warning("order %d is late", number)


@task("growth.emits")
async def emits(context: Context, count: int) -> None:
    for number in range(count):
        context.emit(f"token {number}")
        await asyncio.sleep(0)


@batch_task("growth.batched", size=50, wait=0.05)
async def batched(numbers: list[int]) -> list[int]:
    return numbers
