"""A secret stays one as an object in a message, in a step's name, and behind a lambda."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from typing import TypedDict
from uuid import UUID

import pytest

from quorate import Context, Encrypted, Signal, task
from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.conversion.annotations import Annotation
from quorate.conversion.scrubbing import RunSecrets
from quorate.worker.steps import versions
from tests.encryption.judge import opened

pytestmark = pytest.mark.slow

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


@pytest.mark.parametrize("function", [born, lambda: born()], ids=["typed", "untyped"])  # noqa: PLW0108
def test_the_result_of_a_step_is_masked_as_an_object(quorate_cluster, function):
    @task("flow", max_attempts=1)
    async def flow(context: Context):
        raise ValueError([await context.step("born", function)])

    quorate_cluster.serve(flow)

    assert flow.submit().ended(timeout=60)["error"].endswith("(***)]")


@pytest.mark.parametrize("version", [4, 5])
def test_a_result_without_a_type_is_always_encrypted(quorate_cluster, monkeypatch, version):
    monkeypatch.setitem(versions._RULES, NEWEST_REPLAY, versions.Rules(version))

    @task("flow")
    async def flow(context: Context) -> None:
        await context.step("fetch", lambda: iban().lower())

    quorate_cluster.serve(flow, replay=True)
    handle = flow.submit()
    handle.result(timeout=60)

    assert opened(handle.steps()[0]["result"]) == IBAN.lower()


async def in_scope(context, name):
    with context.scope(name):
        await context.step("mail", country)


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


@pytest.mark.parametrize("kind", [str, int])
@pytest.mark.parametrize(("name", "status"), [("check{}", "failed"), ("item 1{}", "completed")])
def test_a_secret_of_six_digits_is_refused_as_a_whole_number(quorate_cluster, kind, name, status):
    @task("flow")
    async def flow(context: Context, code: Encrypted[kind]) -> None:
        await context.step(name.format(code), country)

    quorate_cluster.serve(flow)
    handle = flow.submit(kind(7**7))

    assert handle.ended(timeout=60)["status"] == status
    assert len(handle.steps()) == (status == "completed")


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
