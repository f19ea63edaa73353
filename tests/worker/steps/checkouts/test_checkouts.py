"""Generated checkouts are broken at random, and repaired with `resume` alone. The books balance."""

import random
from collections import defaultdict
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import NamedTuple

import pytest

from quorate import BlockingClient, Context, TaskEnded, TaskUnknown, task
from quorate.cluster.state_machine.tasks.commands import Retry
from tests.seeds import SEED
from tests.waiting import until
from tests.worker.steps.checkouts.books import Books

pytestmark = pytest.mark.slow

ROUNDS_MAX = 12
UNDONE = {"all": ("revoke", "refund", "release"), "payment": ("revoke", "refund"), "nothing": ()}
CALLS = ("reserve", "pay", "print", "mail", "ship", "revoke", "refund", "release")
# A call fails before or after its effect, the handler's own code raises, or a customer is silent.
BUGS = (*(f"{when} {each}" for when in ("before", "after") for each in CALLS), "code", "silence")


class Order(NamedTuple):
    number: int
    seats: int
    undoes: str


class Shop:
    """Each order has a list of sets of bugs. A deployment replaces the first set by the next."""

    def __init__(self, numbers):
        self.books, self.orders, self.bugs, self.handles = Books(), [], defaultdict(list), {}
        for number in numbers:
            dice = random.Random(number)
            self.orders.append(Order(number, dice.randint(1, 3), dice.choice(list(UNDONE))))
            # Only a compensation ends the wait for a silent customer.
            bugs = [e for e in BUGS if e != "silence" or self.orders[-1].undoes != "nothing"]
            self.bugs[number] = [dice.sample(bugs, 3) for _ in range(dice.randint(0, 3))]

    def has(self, bug, number):
        return bug in next(iter(self.bugs[number]), ())

    def deploy(self):
        for bugs in self.bugs.values():
            del bugs[:1]

    def step(self, context, name, number):
        def call():
            if self.has(f"before {name}", number):
                raise KeyError(name)
            answer = self.books.call(name, number, context.step_key)
            if self.has(f"after {name}", number):
                raise KeyError(name)
            return answer

        return context.step(name, call)

    def handlers(self):
        @task("ticket", max_attempts=1)
        async def ticket(context: Context, number: int) -> None:
            await self.step(context, "print", number)
            await self.step(context, "mail", number)

        @task("checkout", max_attempts=1)
        async def checkout(context: Context, number: int, seats: int, undoes: str) -> None:
            if self.has("code", number) and context.deliveries == 1:
                raise KeyError(number)
            if undoes != "all":
                await self.step(context, "reserve", number)
            try:
                if undoes == "all":
                    await self.step(context, "reserve", number)
                await self.step(context, "pay", number)
                await context.signal("confirmed", timeout=timedelta(days=1))
                await context.all(context.step("ticket", ticket, number) for _ in range(seats))
                await self.step(context, "ship", number)
            except Exception:
                for name in UNDONE[undoes]:
                    await self.step(context, name, number)
                raise

        return checkout, ticket

    def confirm(self):
        """The bank takes the money only for a workflow that has taken its signal."""
        for number, charge in self.books.unconfirmed():
            handle = self.handles[number]
            with suppress(TaskEnded, TaskUnknown):  # A completed task is removed after a day.
                if not self.has("silence", number) and handle.status() == "blocked":
                    self.books.confirm(number, charge)
                    handle.signal("confirmed", id=charge)


def finish(client, operation_id):
    until(lambda: client.operation(operation_id)["finished"])


def repair(client):
    """Do what the preview advises. The shop knows which step its compensations undo first."""
    left_out = [each for each in client.resume_preview(all=True)["groups"] if not each["resumed"]]
    finish(client, client.resume_tasks(all=True))
    for group in left_out:
        step = "reserve" if "release#1" in group["compensations"] else "pay"
        options = {"from_step": step, "keep_keys": False, "group": group["group"]}
        finish(client, client.resume_tasks(all=True, **options))


def wrongs_of(cluster, numbers):
    shop = Shop(numbers)
    checkout, ticket = shop.handlers()
    cluster.serve(checkout, ticket, slots=16)
    with BlockingClient() as client:
        shop.handles = {order.number: client.submit(checkout, *order) for order in shop.orders}
        for _ in range(ROUNDS_MAX):
            cluster.run_until_idle(raise_failures=False, timeout=None)
            shop.confirm()
            cluster.run_until_idle(raise_failures=False, timeout=None)
            cluster.advance(timedelta(days=1, seconds=1))
            if not client.dead_letters_page(limit=1)["total"]:
                break
            shop.deploy()
            repair(client)
        assert not client.dead_letters_page(limit=1)["total"], next(client.dead_letters())["error"]
    return shop.books.balance({order.number: order.seats for order in shop.orders})


@pytest.mark.parametrize(
    "numbers",
    [
        range(15),
        pytest.param(range(15, 100), marks=pytest.mark.long),
        pytest.param(range(SEED, SEED + 250), marks=pytest.mark.search),
    ],
    ids=lambda numbers: f"{numbers.start}-{numbers.stop}",
)
def test_the_books_balance_and_nothing_ships_unpaid(quorate_cluster, numbers):
    assert wrongs_of(quorate_cluster, numbers) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "wrong"), [({"discards_signals": False}, "unpaid"), ({"keeps_keys": False}, "has {")]
)
def test_the_books_show_a_planted_bug(quorate_cluster, monkeypatch, bug, wrong):
    resuming = Retry.resuming
    monkeypatch.setattr(
        Retry, "resuming", lambda *given, **options: replace(resuming(*given, **options), **bug)
    )

    assert any(wrong in each for each in wrongs_of(quorate_cluster, range(40)))
