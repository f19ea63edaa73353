"""A declared signal has one type for its senders and its receiver."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import pytest
from pydantic import BaseModel

from quorate import BlockingClient, Client, Context, Signal, task


@dataclass
class Approval:
    amount: Decimal
    until: date


class Refusal(BaseModel):
    reason: str


GIVEN = Approval(Decimal("9.90"), date(2030, 1, 2))
approval = Signal[Approval]("approval")
stop = Signal[None]("stop")


@task("approvals")
async def collect(context: Context, count: int) -> bool:
    received = [await context.signal(approval) for _ in range(count)]
    return (received, await context.signal(stop)) == ([GIVEN] * count, None)


@pytest.mark.slow
async def test_each_kind_of_sender_reaches_the_handler(quorate_cluster):
    quorate_cluster.serve(collect)
    blocking = collect.submit(5)

    async with Client() as client:
        await client.signal(blocking.id, approval, GIVEN)
        await client.handle(blocking.id).signal(approval, GIVEN)
    BlockingClient().signal(blocking.id, approval, GIVEN)
    blocking.signal(approval, GIVEN)
    blocking.signal("approval", {"amount": "9.90", "until": "2030-01-02"})
    blocking.signal(stop)

    assert blocking.result(timeout=30) is True


@pytest.mark.usefixtures("quorate_cluster")
def test_wrong_data_are_not_sent():
    handle = collect.submit(1)

    with pytest.raises(TypeError, match=r"the data of the signal 'approval' must be \S*Approval"):
        handle.signal(approval, {"amount": "much"})

    assert handle.steps() == []


def test_the_handler_checks_what_was_sent_by_name():
    waiting = Context(signals={"approval": [True]}).signal(approval)

    with pytest.raises(ValueError, match="the data of the signal 'approval' must be"):
        waiting.result()


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (bool, False),
        (tuple[int, date], (1, GIVEN.until)),
        (dict[int, Decimal], {1: GIVEN.amount}),
        (set[str], {"a"}),
        (Approval | Refusal, GIVEN),
        (Approval | Refusal, Refusal(reason="no")),
        (Approval | None, None),
    ],
)
def test_the_data_arrive_equal(hint, value):
    signal = Signal[hint]("a")

    assert Context(signals={signal: [value]}).signal(signal, timeout=1).result() == value


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (bool, {"approved": False}),
        (list[int], ["a"]),
        (None, 1),
        (Approval, None),
        (dict, object()),
    ],
)
def test_the_sender_refuses_what_the_handler_would(hint, value):
    client = BlockingClient("http://127.0.0.1:1", patience_seconds=0)

    with client, pytest.raises(TypeError, match="the signal 'a'"):
        client.signal("id", Signal[hint]("a"), value)


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        (lambda: Signal("a"), "write Signal[TYPE]('a')"),
        (lambda: Signal["Approval"]("a"), "one type, without quotes"),
        (lambda: Signal[int, str]("a"), "one type"),
        (lambda: Signal[int](Approval), "must be a string"),
        (lambda: Context().signal(stop, 60), "('stop') has its type"),
    ],
)
def test_a_wrong_declaration_fails_at_once(mistake, advice):
    with pytest.raises(TypeError, match=re.escape(advice)):
        mistake()
