"""A secret stays one as an object in a message, in a step's name, and behind a lambda."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from functools import partial
from typing import TypedDict
from uuid import UUID

import pytest

from quorate import Context, Encrypted, Signal, task
from quorate.conversion.annotations import Annotation
from quorate.conversion.scrubbing import RunSecrets
from tests.encryption.judge import opened

IBAN = "DE89370400440532013000"
BORN = date(1980, 5, 17)
UPLOAD = "upload to s3"


class Blood(Enum):
    RARE = 1


class Risk(IntEnum):
    HIGH = 2


@dataclass
class Person:
    joined: date
    born: Encrypted[date]


class Account(TypedDict):
    iban: Encrypted[str]


class Bank:
    def iban(self) -> Encrypted[str]:
        return IBAN


def iban() -> Encrypted[str]:
    return IBAN


def country() -> str:
    return "DE"


def after_reading(hint, value):
    annotation, secrets = Annotation(hint, owner="a test"), RunSecrets()
    return secrets, secrets.run(annotation.read, annotation.write(value))


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (BORN, "*** datetime.date(***)"),
        (datetime(1980, 5, 17, 12, 30, tzinfo=UTC), "*** datetime.datetime(***)"),
        (time(12, 30), "*** datetime.time(***)"),
        (timedelta(days=3, hours=1), "*** datetime.timedelta(***)"),
        (Decimal("9.90"), "*** Decimal('***')"),
        (UUID(int=7**40), "*** UUID('***')"),
        (Blood.RARE, "*** ***"),
        (Risk.HIGH, "2 ***"),
    ],
    ids=lambda each: type(each).__name__,
)
def test_a_converted_value_is_masked_as_python_shows_it(value, expected):
    secrets, (arrived,) = after_reading(Encrypted[list[type(value)]], [value])

    assert secrets.scrub(f"{arrived} {arrived!r}") == expected


def test_a_plain_field_beside_it_stays_readable():
    secrets, person = after_reading(Person, Person(date(2020, 1, 2), BORN))

    expected = "Person(joined=datetime.date(2020, 1, 2), born=datetime.date(***))"
    assert secrets.scrub(str(person)) == expected


def born() -> Encrypted[date]:
    return BORN


@pytest.mark.slow
@pytest.mark.parametrize("function", [born, lambda: born()], ids=["typed", "untyped"])  # noqa: PLW0108
def test_the_result_of_a_step_is_masked_as_an_object(quorate_cluster, function):
    @task("flow", max_attempts=1)
    async def flow(context: Context):
        raise ValueError([await context.step("born", function)])

    quorate_cluster.serve(flow)

    assert flow.submit().ended(timeout=60)["error"].endswith("(***)]")


@pytest.mark.slow
def test_a_function_that_calls_one_with_an_encrypted_result_is_encrypted(quorate_cluster):
    bank = Bank()
    calls = [
        (lambda: iban().lower().upper(),),
        (lambda: asyncio.to_thread(iban),),
        (lambda: str(bank.iban()),),
        (lambda bank=bank: bank.iban(),),
        (lambda: Account(iban=IBAN)["iban"],),
        (asyncio.to_thread, iban),
        (partial(asyncio.to_thread, bank.iban),),
        (lambda: country().upper(),),
    ]

    @task("flow")
    async def flow(context: Context, number: int) -> None:
        await context.step("fetch", *calls[number])

    quorate_cluster.serve(flow, replay=True)
    handles = [flow.submit(number) for number in range(len(calls))]

    *secret, plain = (each.result(timeout=60) or each.steps()[0]["result"] for each in handles)
    assert (list(map(opened, secret)), plain) == ([IBAN] * len(secret), "DE")


async def in_scope(context, name):
    with context.scope(name):
        await context.step("mail", country)


@pytest.mark.slow
@pytest.mark.parametrize(
    "use",
    [
        lambda context, name: context.step(name, country),
        lambda context, name: context.sleep(name, 0),
        lambda context, name: context.signal(name, timeout=0),
        in_scope,
    ],
    ids=["step", "sleep", "signal", "scope"],
)
def test_a_name_with_a_secret_is_refused_before_it_is_stored(quorate_cluster, client, use):
    @task("flow")
    async def flow(context: Context, account: Account):
        await use(context, f"mail {account['iban']}")

    quorate_cluster.serve(flow)
    secret = IBAN[::-1]  # A constant of this module would count as a literal.
    handle = flow.submit({"iban": secret})
    ended = handle.ended(timeout=60)

    assert "'mail ***" in ended["error"]
    assert "has an Encrypted value" in ended["error"]
    assert secret not in str([ended, handle.steps(), client.task_events(handle.id)])


@pytest.mark.slow
def test_a_name_that_reveals_nothing_is_not_refused(quorate_cluster):
    approval = Signal[int]("approval")

    def order() -> str:
        return "order-" + str(1234)

    @task("flow")
    async def flow(context: Context, customer: str, _secrets: Encrypted[list[str]]) -> int:
        await context.step("send 2nd mail", country)
        await context.step(UPLOAD, country)
        await context.step(f"item {100 + len(customer)}", country)
        await context.step(f"mail {customer}", country)
        await context.step(f"ship {await context.step('order', order)}", country)
        await context.step(f"pack {await context.step('untyped', lambda: f'box-{7**8}')}", country)
        return await context.signal(approval)

    quorate_cluster.serve(flow, replay=True)
    secrets = ["2nd mail", UPLOAD, "110", "customer-7", "order-1234", "approval"]
    handle = flow.submit("customer-7", secrets)
    handle.signal(approval, 1)

    assert handle.result(timeout=60) == 1
