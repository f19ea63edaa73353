"""The codec converts a command's fields as their annotations say."""

from dataclasses import make_dataclass
from typing import NamedTuple

import pytest

from quorate.cluster.field_conversions import for_packing, for_unpacking
from quorate.cluster.state_machine.model import TaskStatus


class Point(NamedTuple):
    x: int

    @classmethod
    def of_plain(cls, values):
        return cls(int(values))

    @property
    def plain(self):
        return str(self.x)


class Bare(NamedTuple):
    x: int


def command_with(annotation):
    return make_dataclass("Example", [("name", str), ("value", annotation)])


@pytest.mark.parametrize(
    ("annotation", "value", "plain"),
    [
        (Point, Point(1), "1"),
        (Point | None, Point(1), "1"),
        (Point | None, None, None),
        (tuple[Point, ...], (Point(1), Point(2)), ("1", "2")),
    ],
)
def test_records_are_converted_both_ways(annotation, value, plain):
    [(position, pack)] = for_packing(command_with(annotation), {})
    [(_, unpack)] = for_unpacking(command_with(annotation), {})

    assert (position, pack(value), unpack(plain)) == (1, plain, value)


def test_the_value_of_an_enumeration_becomes_its_member():
    [(_, unpack)] = for_unpacking(command_with(TaskStatus), {})

    assert unpack("failed") is TaskStatus.FAILED


@pytest.mark.parametrize("annotation", [Bare, float, dict[str, int], tuple[str, Point], int | str])
def test_a_field_that_would_not_come_back_as_it_was_is_refused(annotation):
    with pytest.raises(TypeError, match="a command cannot contain"):
        for_unpacking(command_with(annotation), {})
