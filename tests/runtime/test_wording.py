"""Counts and durations in messages."""

from __future__ import annotations

import pytest

from quorate.runtime.wording import format_count, format_ms


def test_only_a_count_of_one_has_the_singular():
    assert [format_count(count, "task") for count in (0, 1, 1200)] == [
        "0 tasks", "1 task", "1,200 tasks",
    ]  # fmt: skip
    assert format_count(2, "child", "children") == "2 children"


@pytest.mark.parametrize(
    ("ms", "text", "with_tenths"),
    [
        (12.4, "12 ms", "12 ms"),
        (1_500, "1.5 s", "1.5 s"),
        (90_000, "90 s", "90 s"),
        (174_000, "2 min", "2.9 min"),
        (3 * 86_400_000, "3 days", "3.0 days"),
    ],
)
def test_a_duration_has_the_largest_unit_that_it_has_two_of(ms, text, with_tenths):
    assert (format_ms(ms), format_ms(ms, with_tenths=True)) == (text, with_tenths)
