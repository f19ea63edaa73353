"""A dataclass or a TypedDict with a pydantic configuration is not taken for other code."""

import dataclasses
import typing
from datetime import date

import pydantic
import pytest
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

from quorate import task
from quorate.worker.context import NotStarted

DAY = date(2030, 1, 31)
camel = pydantic.with_config(pydantic.ConfigDict(alias_generator=to_camel))


class Plain(TypedDict):
    sent_on: date


@camel
class Keys(TypedDict):
    due_on: date
    the_letter: Plain


@camel
class StandardKeys(typing.TypedDict):
    due_on: date


@camel
@dataclasses.dataclass
class Fields:
    the_letter: Plain
    unit_count: int = 0


@pydantic.with_config(pydantic.ConfigDict(str_strip_whitespace=True))
class WithoutAliases(TypedDict):
    unit_count: int


class Around(pydantic.BaseModel, alias_generator=to_camel):
    the_line: WithoutAliases


def handler_of(hint):
    def takes(value: hint): ...

    return task("takes")(takes)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Keys, {"due_on": DAY, "the_letter": {"sent_on": DAY}}),
        (StandardKeys, {"due_on": DAY}),
        (Fields, Fields({"sent_on": DAY}, 3)),
        (Around, Around(theLine={"unit_count": 3})),
    ],
)
def test_the_value_arrives(hint, value):
    handler = handler_of(hint)
    body = handler.submission(value).body()

    assert handler.read(handler.bind(body["data"], body["argument"])) == {"value": value}


def test_a_field_of_other_code_is_still_refused():
    handler = handler_of(Fields)
    body = handler.submission(Fields({"sent_on": DAY})).body()

    with pytest.raises(NotStarted, match=r"unknown field Fields\.itemCount"):
        handler.bind(body["data"] | {"itemCount": 3}, body["argument"])
