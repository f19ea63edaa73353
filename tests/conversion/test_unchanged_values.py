"""A value reaches your code equal and with its type, or not at all."""

import dataclasses
import enum
import random
from collections import Counter
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from inspect import Parameter
from pathlib import Path
from typing import Any, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

from quorate import Context, Encrypted, task
from quorate.worker.context import NotStarted
from quorate.worker.kept_values import kept
from tests.encryption.judge import KEY, VARIABLE

PRICE = Decimal("9.90")
VALUES = 300


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Line:
    price: Decimal


class Order(pydantic.BaseModel):
    needs_review: bool = False


OF_JSON = [True, 7, -(2**63), 1.5, "", "5", "9.90", "2030-01-31", b"\xff"]
OF_LIBRARY = [
    *(PRICE, Decimal("1E+30"), UUID(int=7), date(2030, 1, 31), time(12, 30, 0, 5)),
    *(time(1, tzinfo=UTC), timedelta(days=800), timedelta(microseconds=-1)),
    datetime(2030, 1, 31),  # noqa: DTZ001 - It must stay naive.
    datetime(2030, 1, 31, tzinfo=timezone(timedelta(hours=2))),
]
OTHERS = [Colour.RED, Path("a/b"), Line(PRICE), Order(needs_review=True)]
KEYS = ["a", "$types", "$value", "0", 7, True, PRICE, UUID(int=7), date(2030, 1, 31)]


def generated(rng, depth=3):
    """A value, and its exact annotation."""
    kind = rng.choice(["single", "single", "list", "dict", "set"] if depth else ["single"])
    if kind == "single":
        group = rng.choice([OF_JSON, OF_LIBRARY, OF_LIBRARY, OTHERS])
        value = rng.choice(group)
        return value, Path if isinstance(value, Path) else type(value)
    if kind == "set":
        value = rng.choice(KEYS)
        return {value}, set[type(value)]
    value, hint = generated(rng, depth - 1)
    if kind == "list":
        return [value, None], list[hint | None]
    key = rng.choice(KEYS)
    return {key: value}, dict[type(key), hint]


def described(value):
    """The value with the classes of all its parts."""
    if isinstance(value, dict):
        return [(described(key), described(item)) for key, item in value.items()]
    if isinstance(value, list | set):
        return isinstance(value, set), [*map(described, value)]
    return type(value), str(value)


def as_argument(value, hint):
    def handle(it: hint):
        return [it]

    handler = task("any")(handle)
    try:
        sent = handler.submission(value)
    except TypeError:
        return []
    return handler.call(Context(), handler.bind(kept(sent.data), sent.argument))


def through_step(value, hint):
    def give() -> hint:
        return value

    return [Context().step("give", give).result()]


@pytest.mark.slow
@pytest.mark.parametrize("send", [as_argument, through_step])
def test_a_value_arrives_equal_and_with_its_type_or_not_at_all(send):
    rng, seen = random.Random(1), Counter()
    for value, exact in (generated(rng) for _ in range(VALUES)):
        loose = [type(value)] if type(value) in (list, dict) else []
        for hint in (exact, Parameter.empty, Any, *loose):
            arrived = send(value, hint)

            seen[bool(arrived)] += 1
            assert described(arrived) in (described([value]), described([])), (value, hint)
            assert arrived or not (hint is exact or send is through_step), value
    assert seen[True] > 50
    assert seen[False] > 50 or send is through_step


def test_a_lambda_gives_back_its_types_in_each_replay(quorate_cluster):
    seen = []

    @task("bill")
    async def bill(context):
        line = await context.step("price", lambda: {"prices": [PRICE], "rate": float("inf")})
        seen.append((line["prices"][0] * 2, line["rate"]))
        await context.sleep("rest", 60)

    quorate_cluster.serve(bill)
    handle = bill.submit()
    quorate_cluster.advance(61)

    assert handle.ended(timeout=60)["status"] == "completed"
    assert len(seen) > 1
    assert set(seen) == {(Decimal("19.80"), float("inf"))}


class Reviewed(pydantic.BaseModel):
    review: bool = False


class Tolerant(Reviewed, extra="ignore"):
    pass


class Aliased(pydantic.BaseModel):
    review: bool = pydantic.Field(False, validation_alias="needs_review")


@dataclasses.dataclass
class Plain:
    review: bool = False


@pydantic.with_config(pydantic.ConfigDict(extra="ignore"))
@dataclasses.dataclass
class TolerantPlain:
    review: bool = False


class Keyed(TypedDict, total=False):
    review: bool


def accepting(hint):
    def accept(orders: list[hint]):
        return orders[0]

    return task("accept")(accept)


WAITING = accepting(Order).submission([Order(needs_review=True)])


@pytest.mark.parametrize("hint", [Reviewed, Plain, Keyed, Reviewed | None])
def test_a_field_that_the_worker_lacks_rejects_a_task_from_a_handler(hint):
    with pytest.raises(NotStarted, match=r"unknown field \w+\.needs_review, so other code has"):
        accepting(hint).bind(kept(WAITING.data), WAITING.argument)


@pytest.mark.parametrize(
    ("hint", "argument", "review"),
    [
        (Tolerant, "orders", False),
        (TolerantPlain, "orders", False),
        (Aliased, "orders", True),
        (Reviewed, None, False),
    ],
)
def test_the_task_runs_if_the_class_knows_the_field_or_it_came_over_http(hint, argument, review):
    handler = accepting(hint)

    assert handler.call(Context(), handler.bind(kept(WAITING.data), argument)).review is review


def test_a_key_that_the_model_ignores_is_not_sent():
    given = {"review": True, "note": "a"}

    assert accepting(Reviewed).submission([given]).data == [{"review": True}]
    assert "note" in given


class Address(pydantic.BaseModel):
    city: str | None = None
    zip_code: str | None = pydantic.Field(None, alias="zip")


class Patch(pydantic.BaseModel):
    email: str | None = None
    plan: str = "free"
    address: Address | None = None


@dataclasses.dataclass
class Patches:
    by_customer: dict[int, list[Patch]]


@pytest.mark.slow
@pytest.mark.parametrize("hint", [Patches, Encrypted[Patches]])
def test_the_unset_fields_in_the_result_of_a_step_stay_unset(quorate_cluster, monkeypatch, hint):
    monkeypatch.setenv(VARIABLE, KEY)

    def read_form() -> hint:
        return Patches({7: [Patch(email=None), Patch(address=Address(zip="1")), Patch()]})

    @task("flow")
    def flow(context) -> list[dict]:
        patches = context.step("read", read_form).result().by_customer[7]
        context.step("pause", lambda: None).result()
        return [patch.model_dump(exclude_unset=True) for patch in patches]

    quorate_cluster.serve(flow, replay=True)
    handle = flow.submit()

    assert handle.result(timeout=60) == [{"email": None}, {"address": {"zip_code": "1"}}, {}]
    assert ("plan" in str(list(handle.steps()))) == (hint is Patches)


@dataclasses.dataclass
class Ended:
    result: list[Patch]


@pytest.mark.slow
def test_a_callback_gets_the_unset_fields_of_a_result_unset(quorate_cluster):
    seen = []

    @task("whole")
    def whole(ended: Ended) -> None:
        seen.append(ended.result[0].model_dump(exclude_unset=True))

    @task("by name")
    def by_name(result: list[Patch], **others: Any) -> None:
        seen.append((result[0].model_dump(exclude_unset=True), "result_unset" in others))

    @task("read")
    def read() -> list[Patch]:
        return [Patch(email=None)]

    quorate_cluster.serve(read, whole, by_name)
    for callback in (whole, by_name):
        read.using(notify=callback).submit()
        quorate_cluster.run_until_idle()

    assert seen == [{"email": None}, ({"email": None}, False)]


def test_the_datetime_of_an_argument_keeps_its_moment_and_offset_but_not_its_zone():
    nine = datetime(2030, 3, 30, 9, tzinfo=ZoneInfo("Europe/Berlin"))

    (arrived,) = as_argument(nine, datetime)

    assert (arrived, arrived.tzinfo.utcoffset(None)) == (nine, timedelta(hours=1))
