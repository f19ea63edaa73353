"""Options that are not set change neither the stored values nor the size of a task."""

import pytest

from quorate.base.values.new_task import (
    Extras,
    TaskSpec,
    TypeOptions,
    values_of_extras,
    values_of_spec,
    without_defaults,
)
from quorate.cluster.state_machine.records.sizes import text_bytes, values_bytes


@pytest.mark.parametrize(
    ("values", "expected"),
    [((0, 0, 0, 0), (0, 0)), ((1, 1, 1, 0), (1, 1, 1)), ((0, 0, 0, 1), (0, 0, 0, 1))],
)
def test_only_trailing_defaults_of_newer_fields_are_omitted(values, expected):
    assert without_defaults(values, (0, 0, 0, 0), keep=2) == expected


def test_records_have_the_lengths_that_releases_read():
    assert len(values_of_spec(TaskSpec("t", "json"))) == 7
    assert len(values_of_spec(TaskSpec("t", "json", left_out=1))) == 15
    assert len(values_of_extras(Extras(traceparent="a"))) == 3
    assert len(values_of_extras(Extras(key="a"))) == 5
    assert len(TypeOptions("t").plain) == 11


def test_only_the_strings_of_options_count_as_memory():
    assert values_bytes((None, False, 0, (), "a", (("bc", 1),))) == text_bytes("a") + text_bytes(
        "bc"
    )
