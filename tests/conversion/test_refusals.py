"""A value that cannot be sent is refused quickly, with its place and with what to send instead."""

import asyncio
import gc
import io
import itertools
import math
from collections.abc import Iterable
from typing import Any
from zoneinfo import ZoneInfo

import pydantic
import pytest
from django.utils.functional import SimpleLazyObject, lazystr

from quorate import BlockingClient, Client, Context, RequestRefused, TaskFailed, task
from quorate.client.outbox.rows import new_row
from quorate.conversion.values import advice_for, plain

pytestmark = pytest.mark.timeout(60)


class Holder(pydantic.BaseModel):
    content: Any


class Endless(pydantic.BaseModel):
    zone: ZoneInfo = ZoneInfo("UTC")
    numbers: Iterable[int]


class Link(pydantic.BaseModel):
    url: pydantic.HttpUrl
    zone: ZoneInfo


class Mirror(pydantic.BaseModel):
    @pydantic.model_serializer
    def itself(self):
        return self


def cycle():
    items = []
    items += [items, items]
    return items


def nested(levels):
    return [nested(levels - 1)] if levels else []


# The classes of the errors are those of earlier releases.
REFUSED = {
    "integer": (2**70, OverflowError, "an integer of 71 bits does not fit into 64 bits: send it"),
    "nan": (math.nan, RequestRefused, "the number nan is not finite: send None"),
    "surrogate": ("a\ud800", UnicodeEncodeError, "a string has a lone surrogate at index 1"),
    "object": (object(), TypeError, "'object' objects cannot be converted to JSON: send an id"),
    "file": (io.BytesIO(), TypeError, "send the file's content or its path"),
    "function": (len, TypeError, "send its name"),
    "secret": (pydantic.SecretStr("a"), TypeError, r"as an Encrypted\[str\]"),
    "key": ({(1, 2): 3}, RequestRefused, "send a list of pairs"),
    "cycle": (cycle(), ValueError, "the value contains itself"),
    "depth": (nested(70), RequestRefused, "nested deeper than 63 levels"),
    "iterator": (Endless(numbers=itertools.count()), TypeError, "make a list of it"),
    "range": (range(10**30), ValueError, "send its bounds"),
    "serializer": (Mirror(), TypeError, "'Mirror' objects cannot be converted"),
}


@task("refusals.takes")
def takes(order: dict, holder: Holder | None = None): ...


@task("refusals.gives")
def gives(name: str):
    return {"lines": [REFUSED[name][0]]}


@pytest.fixture
def no_collection():
    """A cycle is followed to the limit of recursion, where other tests' finalizers would fail."""
    gc.disable()
    yield
    gc.enable()


@pytest.mark.slow
@pytest.mark.usefixtures("no_collection")
@pytest.mark.parametrize("name", REFUSED)
def test_a_refusal_names_the_place_wherever_a_value_is_sent(name, quorate_cluster):
    part, kind, reason = REFUSED[name]
    value, message = {"lines": [part]}, rf"lines\.0\S*, .*{reason}"
    quorate_cluster.serve(gives)

    for send in (takes.submit, lambda order: asyncio.run(takes.asubmit(order))):
        with pytest.raises(kind, match=f"refusals.takes: order cannot be sent: in {message}"):
            send(value)
    with pytest.raises((kind, TypeError), match="holder cannot be sent: "):
        takes.submit({}, Holder(content=value))
    with pytest.raises(kind, match=f"in data.{message}"):
        takes.submit({}).signal("go", value)
    if name == "nan":
        assert gives.submit(name).result(timeout=30) == {"lines": ["NaN"]}
        return
    with pytest.raises(TaskFailed, match=f"the result cannot be reported: .*in {message}"):
        gives.submit(name).result(timeout=30)


def test_the_outbox_and_a_child_name_the_place(quorate_cluster):
    @task("parent", max_attempts=1)
    async def parent(context: Context):
        await context.step("child", takes, {"a": math.inf})

    quorate_cluster.serve(parent)
    message = "takes: order cannot be sent: in a, the number inf"

    with pytest.raises(ValueError, match=message):
        new_row(takes.submission({"a": math.inf}), Client())
    with pytest.raises(TaskFailed, match=message):
        parent.submit().result(timeout=30)


@pytest.mark.usefixtures("quorate_cluster")
def test_a_number_as_a_key_needs_an_annotation():
    with pytest.raises(RequestRefused, match=r"raw: data cannot be sent: in a, .* dict\[int, …\]"):
        BlockingClient().submit("raw", {"a": {1: 2}})


@pytest.mark.slow
def test_a_missing_value_of_pandas_is_named(quorate_cluster):
    import pandas as pd  # noqa: PLC0415 - It is slow.

    @task("report")
    def report():
        return [{"paid": pd.NaT}]

    quorate_cluster.serve(report)

    with pytest.raises(TaskFailed, match=r"in 0\.paid, 'NaTType' objects .*: send None instead"):
        report.submit().result(timeout=30)


def test_what_pydantic_knows_by_its_class_needs_no_annotation():
    link = Link(url="https://example.com", zone="Europe/Berlin")

    assert plain(link) == {"url": "https://example.com/", "zone": "Europe/Berlin"}


@pytest.mark.slow
def test_the_advice_for_pandas_gives_no_numbers_as_keys():
    import pandas as pd  # noqa: PLC0415 - It is slow.

    table = pd.DataFrame({"a": [1]})

    assert "types.md#data-frames" in advice_for(table)
    assert advice_for(table["a"]) == "send its tolist()"


class Query:
    def __iter__(self):
        raise AssertionError("it must not be run")


@pytest.mark.parametrize(
    ("make", "advice"),
    [
        (Query, "make a list of it"),
        (lambda: lazystr("Hi"), "send str"),
        (lambda: SimpleLazyObject(object), "send an id"),
    ],
)
def test_only_a_real_iterable_is_advised_to_become_a_list(make, advice):
    with pytest.raises(TypeError, match=f"JSON: {advice}"):
        plain(make())


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*V1")
def test_a_model_of_pydantic_1_is_told_its_new_base_class():
    from pydantic import v1  # noqa: PLC0415 - It is slow.

    with pytest.raises(TypeError, match=r"from pydantic\.BaseModel, not from pydantic\.v1"):
        plain(v1.create_model("Old")())
