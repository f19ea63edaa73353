"""Faulty data for one class of a union does not pass for a class with fewer fields."""

from dataclasses import dataclass
from typing import Literal, TypedDict

import pytest
from pydantic import BaseModel, Field

from quorate.conversion.annotations import Annotation, Misfit
from quorate.conversion.results import of_hint


@dataclass
class Full:
    charge: str


@dataclass
class Partial:
    charge: str
    cents: int


class Whole(BaseModel):
    charge: str


class Share(Whole):
    amount: int = Field(gt=0, alias="cents")
    currency: Literal["EUR"] = "EUR"


class FullDict(TypedDict):
    charge: str


@dataclass
class Order:
    refunds: dict[str, Full | Partial | None]


@dataclass
class Cash:
    kind: Literal["cash"]


@dataclass
class Card:
    kind: Literal["card"]
    fee: int


INEXACT = {"charge": "c", "cents": 19.99 * 100}
MISTAKEN = [
    (Full | Partial, INEXACT),
    (Partial | Full, {"charge": "c", "cents": "5,00"}),
    (Full | Partial, {"charge": "c", "cents": None}),
    (Full | Partial, {"charge": "c", "cent": 5}),
    (Share | Whole, {"charge": "c", "cents": 0}),
    (Share | Whole, {"charge": "c", "cents": 5, "currency": "USD"}),
    (Share | Whole, {"charge": "c", "currency": "EUR"}),
    (FullDict | Partial, INEXACT),
    (list[Full] | list[Partial], [INEXACT]),
    (tuple[int, Order], [1, {"refunds": {"a": INEXACT}}]),
]
PLAIN = [
    (Full | Partial, {"charge": "c"}, Full("c")),
    (Full | Partial, {"charge": "c", "cents": 5, "note": ""}, Partial("c", 5)),
    (Full | None, INEXACT, Full("c")),
    (Full | Card, {"charge": "c", "fee": 1}, Full("c")),
    (Cash | Card, {"kind": "cash", "fee": 1}, Cash("cash")),
]


@pytest.mark.parametrize(("hint", "data"), MISTAKEN)
def test_a_client_a_worker_and_a_workflow_refuse_it(hint, data):
    annotation = Annotation(hint, owner="a test")

    for convert in (annotation.write, annotation.read, of_hint(hint).read):
        with pytest.raises(Misfit, match=r"would drop 'c.*(Partial|Share)"):
            convert(data)


@pytest.mark.parametrize(("hint", "data", "value"), PLAIN)
def test_data_whose_class_is_certain_may_have_further_fields(hint, data, value):
    assert Annotation(hint, owner="a test").read(data) == value


def test_a_field_that_resembles_none_is_read_but_not_sent():
    annotation, data = Annotation(Whole | Share, owner="a test"), {"charge": "c", "sum": 5}

    assert annotation.read(data) == Whole(charge="c")
    with pytest.raises(TypeError, match="Whole would drop 'sum'"):
        annotation.write(data)
