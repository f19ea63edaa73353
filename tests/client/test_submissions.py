"""Submissions can be shown, stored as JSON and read again."""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial

import msgpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate import Submission, task
from quorate.client.submissions import submission_of

KEYS = st.sampled_from(["$bytes", "$$bytes", "bytes", "a"])
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.sampled_from(["", "YQ==", "\0é😀"])
    | st.binary(max_size=4),
    lambda values: st.lists(values, max_size=2) | st.dictionaries(KEYS, values, max_size=2),
    max_leaves=5,
)


@task("remind", queue="mail", backoff={"initial": timedelta(seconds=2)})
def remind(day: date) -> None: ...


@pytest.mark.slow
@given(VALUES)
@example({"$bytes": "YQ=="})
@example({"$bytes": b"a"})
def test_data_survives_json(data):
    read = Submission.from_json(Submission("a", data).to_json())

    assert msgpack.packb(read.data) == msgpack.packb(data)


def test_a_stored_submission_makes_the_same_request():
    at = datetime(2030, 1, 31, tzinfo=UTC)
    options = remind.using(id="a", run_at=at, ttl=timedelta(hours=1), meta={"$bytes": "YQ=="})
    submission = options.submission(date(2030, 2, 1))

    assert Submission.from_json(submission.to_json()).body() == submission.body()


def test_storing_a_submission_gives_it_no_id():
    assert Submission("a", b"a").to_json() == '{"type":"a","data":{"$bytes":"YQ=="}}'


@pytest.mark.parametrize("data", [float("nan"), object, 2**64, "\ud800"], ids=ascii)
def test_data_that_cannot_be_submitted_cannot_be_stored(data):
    with pytest.raises((TypeError, ValueError, OverflowError)):
        Submission("a", data).to_json()


@pytest.mark.parametrize("text", ["[]", '{"data": 1}'])
def test_other_json_is_no_submission(text):
    with pytest.raises(ValueError, match="must be an object with a `type`"):
        Submission.from_json(text)


def test_a_submission_shows_its_type_data_and_options():
    assert repr(Submission("a", [1], queue="q")) == "Submission('a', [1], queue='q')"
    assert len(repr(Submission("a", "x" * 10_000))) < 200


def test_a_copy_has_each_attribute_of_the_submission():
    submission = Submission("greet")
    for name in Submission.__slots__:
        setattr(submission, name, object())

    other = copy(submission)

    assert all(getattr(other, name) is getattr(submission, name) for name in Submission.__slots__)


@dataclass
class Cart:
    items: list


@task("record")
def record(value: Cart | list | dict) -> None: ...


@pytest.mark.parametrize("make", [record.submission, partial(Submission, "record")])
@pytest.mark.parametrize("wrap", [lambda items: items, lambda items: {"a": [1, [items]]}, Cart])
def test_a_submission_keeps_the_data_with_which_it_was_made(make, wrap):
    items = [1, 2]
    submission = make(wrap(items))

    items.clear()

    assert submission.to_json() == make(wrap([1, 2])).to_json()


def test_a_submission_keeps_the_options_with_which_it_was_made():
    meta = {"row": "1"}
    submissions = [record.using(meta=meta).submission([]), Submission("record", meta=meta)]

    meta["row"] = "2"

    assert [submission.options["meta"] for submission in submissions] == [{"row": "1"}] * 2


@task("add")
def add(numbers: list[int]) -> None: ...


@pytest.mark.parametrize("type_", [add, "add"])
def test_a_task_that_is_sent_at_once_needs_no_copy(type_):
    items = [1, 2]

    assert submission_of(type_, [items], {}).data is items
