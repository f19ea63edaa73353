"""A saga for `quorate worker`: it collects money from some accounts, and pays it to others.

It follows the manual, and takes no precaution of its own against a wrong replay. Its parts are
children, to three levels. A worker with `OLD_CODE_VARIABLE` has the code from before a patch.
"""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from quorate import Context, GiveUp, task
from tests.worker.steps.bank import Bank

OPTIONS = {"max_attempts": 4, "backoff": {"initial": 0.05, "max": 0.2}}
FEE_CENTS = 7
OLD_CODE_VARIABLE = "MONEY_OLD_CODE"


@dataclass
class Order:
    bank: str
    number: int
    payers: set[str]
    payees: list[str]  # As many as payers.
    cents: int
    fault: str | None  # "flaky", or one that lasts until it is mended: see `has`.
    mend: str | None = None  # What an operator does about a late fault.

    @property
    def mended(self) -> Path:
        return Path(f"{self.bank}.mended-{self.number}")

    def has(self, fault: str) -> bool:
        """`closed` and `bug` make the saga compensate. `silent` and `no receipt` come too late."""
        return self.fault == fault and not self.mended.exists()


@dataclass
class Transfer:
    __pydantic_config__: ClassVar = {"extra": "ignore"}  # See `LongerTransfer`.

    reference: str
    source: str
    target: str
    cents: int


@dataclass
class LongerTransfer(Transfer):
    currency: str = "EUR"


def transfer_of(booking: str, source: str, target: str, cents: int) -> Transfer:
    return Transfer(f"{booking} {source} {target}", source, target, cents)


def look_up_fee(order: Order) -> None:
    if order.has("bug"):
        raise KeyError("fee")


@task("money.settle", **OPTIONS)
async def settle(context: Context, order: Order) -> None:
    booking = await context.step("open", lambda: context.step_key)
    begun: list[Transfer] = []  # They may have been made.
    paid: list[str] = []

    async def pay_one(payee: str) -> None:
        await context.sleep(f"notice {payee}", 0.01 + 0.02 * order.payees.index(payee))
        begun.append(payment := transfer_of(booking, "escrow", payee, order.cents))
        await context.step(f"pay {payee}", pay, order, payment)
        paid.append(payee)

    def payees() -> set[str]:
        return set(order.payees)

    try:
        begun += [transfer_of(booking, each, "escrow", order.cents) for each in order.payers]
        await context.step("collect", collect, order, booking, list(begun))
        async with asyncio.TaskGroup() as group:
            for payee in await context.step("payees", payees):
                group.create_task(pay_one(payee))
        look_up_fee(order)
    except (Exception, asyncio.CancelledError):
        await context.step("refund", refund, order, begun[::-1])
        raise
    # From here on there is no way back: the user retries the saga until it completes.
    fees = [transfer_of(booking, each, "fees", FEE_CENTS) for each in paid]
    child = close.using(tenant=f"fees {order.number}") if order.mend == "erasure" else close
    if order.mend == "new field" and order.mended.exists():  # As if the mend had deployed it.
        child, fees = newer_close(), [LongerTransfer(**vars(each)) for each in fees]
    await context.step("close", child, order, fees)


@task("money.collect", **OPTIONS)
async def collect(context: Context, order: Order, booking: str, transfers: list[Transfer]) -> None:
    deposit = transfer_of(booking, "house", "deposits", order.cents)
    try:
        await context.step("deposit", make, context, order, deposit)
        await context.step("move", move, order, transfers)
    finally:
        await context.step("return deposit", reverse, context, order, deposit)


@task("money.pay", **OPTIONS)
async def pay(context: Context, order: Order, payment: Transfer) -> None:
    async def send() -> None:
        if not os.environ.get(OLD_CODE_VARIABLE) and await context.patched("instant"):
            await context.sleep("check", 0.01)
            await context.step("send instantly", make, context, order, payment)
        else:
            await context.step("send", make, context, order, payment)
        await context.sleep("clear", 0.01)

    await asyncio.gather(send(), context.step("confirm", str))


@task("money.close", **OPTIONS)
async def close(context: Context, order: Order, fees: list[Transfer]) -> None:
    def print_receipt() -> None:
        if order.has("no receipt"):
            raise GiveUp("out of paper")

    await context.step("move", move, order, fees)
    await context.step("receipt", print_receipt)


def newer_close():
    """`close` as its caller knows it after the deployment. No worker serves this one."""

    @task("money.close", **OPTIONS)
    async def declared(context: Context, order: Order, fees: list[LongerTransfer]) -> None: ...

    return declared


@task("money.move", **OPTIONS)
def move(context: Context, order: Order, transfers: list[Transfer]) -> None:
    for each in transfers:
        context.step("transfer", make, context, order, each).result()


@task("money.refund", **OPTIONS)
async def refund(context: Context, order: Order, transfers: list[Transfer]) -> None:
    for each in transfers:
        await context.step("reverse", reverse, context, order, each)


# The functions of steps.


def make(context: Context, order: Order, transfer: Transfer) -> None:
    if order.has("closed") and transfer.target == order.payees[1]:
        raise GiveUp(f"the account {transfer.target} is closed")
    movement = (transfer.source, transfer.target, transfer.cents)
    Bank(order.bank).transfer(context.step_key, order.number, transfer.reference, movement)
    is_silent = order.has("silent") and transfer.target == "fees"
    if is_silent or (order.has("flaky") and context.attempt == 1):
        raise ConnectionError("the bank's answer was lost")


async def reverse(context: Context, order: Order, transfer: Transfer) -> None:
    await asyncio.to_thread(Bank(order.bank).reverse, context.step_key, transfer.reference)
