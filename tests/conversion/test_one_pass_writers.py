"""One pass writes what the general way writes, and accepts nothing that it refuses."""

from __future__ import annotations

import dataclasses
import random
from datetime import UTC
from typing import Annotated

import msgpack
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.comparison.typed_values import ORDER, Order, OrderModel
from quorate.conversion.annotations import Annotation, Misfit
from quorate.conversion.shapes.conversion import Conversion
from quorate.conversion.shapes.making import shape_of
from quorate.conversion.shapes.one_pass_writers import writer_of
from quorate.conversion.values import plain
from tests.conversion.everyday_types import EverydayTypes

# Pydantic warns of values that do not have their annotated types.
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]


@dataclasses.dataclass
class Count:
    number: int | str


@dataclasses.dataclass
class Ignored:
    number: int = dataclasses.field(compare=False)

    def __post_init__(self):
        self.number += 1


@dataclasses.dataclass
class Same:
    number: int

    def __post_init__(self):
        self.number += 1

    def __eq__(self, _other):
        return True

    __hash__ = None


class Doubled(pydantic.BaseModel):
    metadata: Annotated[int, pydantic.PlainSerializer(lambda number: 2 * number)]


def generated(seed):
    """The conversion of a record that pydantic supports, and some values."""
    source = random.Random(seed)
    while True:
        try:
            made = EverydayTypes(source).record(depth=source.randrange(3))
            return Conversion(made.hint, is_result=False), [made.value() for _ in range(10)]
        except (pydantic.PydanticUserError, TypeError):  # For example, two fields have one alias.
            continue


@given(st.integers(0, 2**32))
def test_a_one_pass_form_is_the_general_one_and_arrives_unchanged(seed):
    conversion, values = generated(seed)

    for value in values:
        if (written := conversion.one_pass_form(value)) is not None:
            general = next(conversion.forms_of(value))
            assert msgpack.packb(written, strict_types=True) == msgpack.packb(general)
            assert conversion.change(value, conversion.read(general)) is None


@pytest.mark.parametrize("kind", [Order, OrderModel])
def test_everyday_records_take_the_one_pass_way(kind):
    order = pydantic.TypeAdapter(kind).validate_python(ORDER)
    conversion = Conversion(kind, is_result=False)

    assert conversion.one_pass_form(order) == next(conversion.forms_of(order))


@pytest.mark.parametrize("value", [Ignored(1), Same(1), Doubled(metadata=1)], ids=repr)
def test_a_change_that_equality_or_a_serializer_could_hide_is_refused(value):
    with pytest.raises(Misfit, match="would arrive as"):
        Annotation(type(value), owner="it").write(value)


@pytest.mark.parametrize("number", [2**64, "\ud800"], ids=ascii)
def test_a_scalar_that_msgpack_cannot_hold_is_refused(number):
    with pytest.raises((OverflowError, UnicodeEncodeError)):
        Annotation(Count, owner="it").write(Count(number))


@given(st.decimals() | st.uuids() | st.dates() | st.datetimes(timezones=st.just(UTC)))
def test_simple_values_are_written_as_pydantic_writes_them(value):
    expected = pydantic.TypeAdapter(object).dump_python(value, mode="json")

    assert plain(value) == expected
    assert writer_of(shape_of(type(value)))(value) == expected
