"""The JSON Schema of response types."""

from __future__ import annotations

from typing import Annotated, Literal, NotRequired, TypedDict

import pytest

from quorate.gateway.schema.responses import name_of, schema_of
from quorate.protocol import types
from quorate.protocol.types.values import Named

TEXT, NULL = {"type": "string"}, {"type": "null"}


class Brief(TypedDict):
    id: str


class Note(Brief):
    text: str
    author: NotRequired[str]


@pytest.mark.parametrize(
    ("type_", "schema"),
    [
        (object, {}),
        (str | None, {"anyOf": [TEXT, NULL]}),
        (Literal[True], {"const": True}),
        (Literal["a", "b"] | None, {"anyOf": [TEXT | {"enum": ["a", "b"]}, NULL]}),
        (list[str], {"type": "array", "items": TEXT}),
        (dict[str, str], {"type": "object", "additionalProperties": TEXT}),
        (
            Annotated[types.Count, "Size."],
            {"type": "integer", "minimum": 0, "description": "Size."},
        ),
    ],
)
def test_a_type_becomes_its_schema(type_, schema):
    assert schema_of(type_) == schema


def test_an_object_requires_its_fields_unless_they_say_otherwise():
    properties = {"id": TEXT, "text": TEXT, "author": TEXT}

    assert schema_of(Note) == {
        "type": "object",
        "properties": properties,
        "required": ["id", "text"],
    }


def test_a_union_of_objects_requires_only_what_all_of_them_have():
    moved = Annotated[Note | Brief, Named("MovedNote")]

    assert name_of(moved) == "MovedNote"
    assert schema_of(moved) == {**schema_of(Note), "required": ["id"]}


def test_a_response_inside_another_is_referred_to_by_its_name():
    items = schema_of(list[Note], named=[Note])["items"]

    assert items == {"$ref": "#/components/schemas/Note"}
