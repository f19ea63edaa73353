"""Annotations whose values are easily misread, in the form of `samples.Case`."""

from dataclasses import InitVar, dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import permutations
from typing import Annotated, Literal

import pydantic as p
from pydantic.json_schema import SkipJsonSchema

from tests.conversion.samples import Aliased, Case, model
from tests.typescript.models import Declined, Paid, Wide


@dataclass
class Refunded:
    paid: bool = True
    amount: Wide = 0


@dataclass
class Sloppy:
    count: int = None
    seed: InitVar[int] = 0
    total: int = field(init=False, default=1)


class Term(p.BaseModel):
    op: Literal["term"] = "term"


class Not(p.BaseModel):
    inner: "Annotated[Term | Not, p.Field(discriminator='op')]"
    op: Literal["not"] = "not"


class Stamped(p.BaseModel):
    at: datetime

    @p.field_serializer("at")
    def _in_seconds(self, at) -> int:
        return int(at.timestamp())


def cases():
    outcomes = [Paid(), Declined("card expired"), Refunded(amount=2**60)]
    skipped = model(a=(int | SkipJsonSchema[None], None), b=(SkipJsonSchema[int], 1))
    by_name = model({"populate_by_name": True}, a=(int, p.Field(validation_alias="b")))
    left_out = model(a=(int, p.Field(0, exclude_if=lambda a: a == 0)))
    in_seconds = model({"ser_json_temporal": "seconds"}, a=(datetime, ...))
    moment = datetime(2030, 1, 31, tzinfo=UTC)
    pairs = [
        *((list[a | b | c], outcomes) for a, b, c in permutations(map(type, outcomes))),
        (list[Paid] | list[Declined], [Declined("card expired")]),
        (Paid | dict[str, str], {"error": "card expired"}),
        (float | Wide, 2**60),
        (Decimal, sum([])),
        (list[Decimal], [1.5]),
        (timedelta, 90),
        (Sloppy, Sloppy()),
        (Aliased, Aliased()),
        (Not, Not(inner=Not(inner=Term()))),
        (Stamped, Stamped(at=moment)),
        (skipped, skipped()),
        (by_name, by_name(a=1)),
        (left_out, left_out()),
        (in_seconds, in_seconds(a=moment)),
    ]
    return [Case(f"alone {at}", *pair, survives=True) for at, pair in enumerate(pairs)]
