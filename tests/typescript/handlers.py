"""The tasks that a Python worker runs for the TypeScript client."""

import asyncio
from decimal import Decimal
from pathlib import Path
from typing import Any

from quorate import Context, Encrypted, GiveUp, Signal, task
from tests.typescript import node_handlers
from tests.typescript.models import (
    Customer,
    Declined,
    Everything,
    Labels,
    Line,
    Paid,
    Pet,
    Plan,
    Receipt,
)

answer = Signal[int]("answer")
code = Signal[Encrypted[str]]("code")


@task("add", priority="high")
def add(a: int, b: int = 1) -> int:
    return a + b


@task("nothing")
def nothing() -> None:
    pass


@task("parked", requires=["a-tag-that-no-worker-has"])
def parked(note: str = "") -> None:
    pass


@task("limited", requires=["a-tag-that-no-worker-has"], limits={"crm": 2, "db": 1})
def limited() -> None:
    pass


@task("same")
def same(value: Everything) -> Everything:
    return value


@task("anything", context=False)
def anything(value: Any) -> Any:
    return value


@task("total")
def total(line: Line) -> Decimal:
    return line.price * line.quantity


@task("plan")
def plan(plan: Plan) -> Plan:
    return plan


@task("label")
def label(labels: Labels) -> Labels:
    return labels


@task("zeros")
def zeros(count: int) -> bytes:
    return bytes(count)


@task("verify", require_encryption=True)
def verify(customers: list[Customer], pin: Encrypted[bytes]) -> Encrypted[tuple[str, bytes]]:
    return ",".join(each.iban for each in customers), pin


@task("count", output=int, progress=Decimal)
async def count(context: Context, until: int, gate: str | None = None) -> int:
    for number in range(until):
        context.emit(number)
        while gate and number == until // 2 and not Path(gate).exists():  # noqa: ASYNC110, ASYNC240
            await asyncio.sleep(0.02)
    context.progress(Decimal("1.00"))
    return until


@task("flood", output=str)
def flood(context: Context) -> None:
    for number in range(5):
        context.emit(str(number) * 400_000)


@task("fails_once", output=str)
def fails_once(context: Context, marker: str) -> str:
    is_first = not Path(marker).exists()
    Path(marker).touch()
    context.emit("first" if is_first else "second")
    if is_first:
        raise GiveUp("not yet")
    return "done"


@task("ask")
async def ask(context: Context) -> Encrypted[str]:
    return f"{await context.signal(answer)} {await context.signal(code)}"


@task("checkout")
async def checkout(context: Context) -> None:
    await context.step("https://pay#1", lambda: {"cents": Decimal("1.50")})
    await context.step("status", str, "open")
    await context.signal(answer)
    await context.step("status", str, "paid")


@task("parent")
async def parent(context: Context, word: Encrypted[str]) -> Encrypted[str]:
    return await context.step("shout", node_handlers.shout, word)


@task("pay")
def pay(cents: int) -> Paid | Declined:
    return Paid() if cents < 100 else Declined("card expired")


@task("feed")
def feed(pet: Pet) -> Receipt:  # noqa: ARG001
    return {"total": sum([])}


@task("undo")
async def undo(context: Context) -> None:
    with context.compensating():
        await context.step("refund", parked)
