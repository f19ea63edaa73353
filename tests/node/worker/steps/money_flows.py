"""A saga for `quorate worker`: it collects money from some accounts, and pays it to others.

It follows the manual, and takes no precaution of its own against a wrong replay.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path

from quorate import Context, GiveUp, task
from tests.node.worker.steps.bank import Bank

OPTIONS = {"max_attempts": 4, "backoff": {"initial": 0.05, "max": 0.2}}
FEE_CENTS = 7


@dataclass
class Order:
    bank: str
    number: int
    payers: set[str]
    payees: list[str]  # As many as payers.
    cents: int
    fault: str | None  # "flaky", "closed" or "bug". The last two last until they are mended.

    @property
    def mended(self) -> Path:
        return Path(f"{self.bank}.mended-{self.number}")

    def has(self, fault: str) -> bool:
        return self.fault == fault and not self.mended.exists()


@task("money.reverse", **OPTIONS)
def reverse_in_child(context: Context, bank: str, reference: str) -> None:
    Bank(bank).reverse(context.task_id, reference)


@task("money.settle", **OPTIONS)
async def settle(context: Context, order: Order) -> None:
    saga = Saga(context, order, await context.step("open", lambda: context.step_key))
    try:
        await saga.carry_out()
    except (Exception, asyncio.CancelledError):
        await saga.compensate()
        raise


class Saga:
    def __init__(self, context: Context, order: Order, booking: str) -> None:
        self._context = context
        self._order = order
        self._booking = booking
        self._begun: list[str] = []  # The references of the transfers that may have been made.
        self._paid: list[str] = []

    async def carry_out(self) -> None:
        context, order = self._context, self._order
        for payer in order.payers:
            await self._move("collect", payer, "escrow", order.cents)
        async with asyncio.TaskGroup() as group:
            for payee in await context.step("payees", self._payees):
                group.create_task(self._pay(payee))
        if order.has("bug"):
            raise KeyError("fee")
        for payee in self._paid:
            await self._move("fee", payee, "fees", FEE_CENTS)
            await context.sleep("pause", 0.01)

    async def compensate(self) -> None:
        *later, first = reversed(self._begun)
        for reference in later:
            await self._context.step("reverse", self._reverse, reference)
        await self._context.step("refund", reverse_in_child, self._order.bank, first)

    async def _pay(self, payee: str) -> None:
        await self._context.sleep(f"notice {payee}", 0.01 + 0.02 * self._order.payees.index(payee))
        await self._move(f"pay {payee}", "escrow", payee, self._order.cents)
        self._paid.append(payee)

    async def _move(self, name: str, source: str, target: str, cents: int) -> None:
        reference = f"{self._booking} {source} {target}"
        self._begun.append(reference)
        await self._context.step(name, self._transfer, reference, source, target, cents)

    # The functions of steps.

    def _payees(self) -> set[str]:
        return set(self._order.payees)

    def _transfer(self, reference: str, source: str, target: str, cents: int) -> None:
        context, order = self._context, self._order
        if order.has("closed") and target == order.payees[1]:
            raise GiveUp(f"the account {target} is closed")
        movement = (source, target, cents)
        Bank(order.bank).transfer(context.step_key, order.number, reference, movement)
        if order.has("flaky") and context.attempt == 1:
            raise ConnectionError("the bank's answer was lost")

    async def _reverse(self, reference: str) -> None:
        await asyncio.to_thread(Bank(self._order.bank).reverse, self._context.step_key, reference)
