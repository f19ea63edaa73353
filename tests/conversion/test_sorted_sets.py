"""Decoded sets have one order, and otherwise behave as Python's."""

import copy
import pickle
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import NamedTuple

import pydantic
import pytest

from quorate.conversion.annotations import Annotation
from quorate.conversion.sorted_sets import with_sorted_sets

LETTERS = list("abcdefghij")


class Colour(Enum):
    RED = 1
    BLUE = 2


class Pair(NamedTuple):
    items: set[str]


@dataclass(frozen=True, slots=True)
class Frozen:
    items: frozenset[str]


class Model(pydantic.BaseModel, frozen=True):
    items: set[str] | None


@pytest.mark.parametrize(
    ("hint", "data", "inner"),
    [
        (set[str] | None, LETTERS, lambda value: value),
        (dict[str, list[set[str]]], {"a": [LETTERS]}, lambda value: value["a"][0]),
        (Pair, [LETTERS], lambda value: value.items),
        (set[Frozen], [{"items": LETTERS}], lambda value: next(iter(value)).items),
        (list[Model], [{"items": LETTERS}], lambda value: value[0].items),
    ],
)
def test_a_set_at_any_depth_is_sorted_and_can_be_sent_on(hint, data, inner):
    annotation = Annotation(hint, owner="a test")

    value = with_sorted_sets(annotation.read(data))

    assert (annotation.has_sets, list(inner(value))) == (True, LETTERS)
    assert annotation.read(annotation.write(value)) == annotation.read(data) == value


def test_the_order_of_mixed_items_is_the_one_that_workflows_in_flight_rely_on():
    items = [-1, Decimal("1.5"), 10, (1, "b"), (2, None), Colour.BLUE, Colour.RED, None]
    items += [b"a", date(2030, 1, 2), "a"]

    assert list(with_sorted_sets(set(items))) == items


@pytest.mark.parametrize(
    "derive",
    [
        lambda items: items - {"z"},
        lambda items: set(LETTERS) & items,
        lambda items: items.union("ab"),
        lambda items: items.copy(),
        lambda items: [items.pop() for _ in LETTERS],
        lambda items: pickle.loads(pickle.dumps(items)),  # noqa: S301 - Our own bytes.
        copy.deepcopy,
    ],
)
def test_what_is_derived_from_a_set_is_sorted_too(derive):
    assert list(derive(with_sorted_sets(set(LETTERS)))) == LETTERS


def test_pop_follows_changes_of_the_set():
    items = with_sorted_sets({2, 3, 4})
    items.pop()
    items ^= {1, 3}

    assert (repr(items), items.pop(), items.pop()) == ("{1, 4}", 4, 1)
    with pytest.raises(KeyError):
        items.pop()
