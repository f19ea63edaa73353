"""A value of its annotated type arrives equal, or is refused when it is submitted."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Generic, Literal, NamedTuple, NotRequired, TypedDict, TypeVar
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from pydantic import AfterValidator, BaseModel, Field, RootModel

from quorate import task
from quorate.conversion.annotations import Misfit
from quorate.conversion.values import plain
from quorate.worker.context import NotStarted
from quorate.worker.kept_values import kept
from tests.conversion.generated_types import Colour, Level, Rank, Stage, Types

T = TypeVar("T")


@dataclasses.dataclass
class Suspend:
    user: int


@dataclasses.dataclass
class Restore:
    user: int


@dataclasses.dataclass
class Ban(Suspend):
    days: int


@dataclasses.dataclass
class Box(Generic[T]):
    content: T


class Width(NamedTuple):
    px: int


class Height(NamedTuple):
    px: int


class Written(BaseModel):
    dry_run: bool = Field(False, serialization_alias="dryRun")


class Read(BaseModel):
    dry_run: bool = Field(False, validation_alias="dryRun")


class Patch(BaseModel, frozen=True):
    name: str | None = None
    age: int | None = None


class Event(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    tags: list[str] = Field(default_factory=list)
    patch: Patch = Field(default_factory=Patch)
    extra: Any = None


class Strict(BaseModel, strict=True):
    day: date
    pair: tuple[int, Colour]
    raw: bytes | None = None


class Red(BaseModel):
    kind: Literal[Colour.RED] = Colour.RED
    note: str | None = None


class Blue(BaseModel):
    kind: Literal[Colour.BLUE] = Colour.BLUE
    note: str | None = None


class Hidden(BaseModel):
    force: bool = Field(False, exclude=True)


class Salted(BaseModel):
    password: Annotated[str, AfterValidator(lambda text: f"salt{text}")]


class Private(BaseModel):
    _token: str = ""


class Address(TypedDict):
    since: date
    floor: NotRequired[int]


class Person(TypedDict):
    address: Address
    children: list[Person]


@dataclasses.dataclass
class Letter:
    to: Address


@dataclasses.dataclass
class Row:
    count: int
    at: datetime


def handler_of(hint):
    def handle(it): ...

    handle.__annotations__ = {"it": hint, "return": hint}
    return task("any", context=False)(handle)


def read(handler, data):
    return handler.read(handler.bind(kept(data), "it"))["it"]


def exactly(value):
    """All that tells *value* from others, including its classes."""
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
        return type(value), {name: exactly(item) for name, item in vars(value).items()}
    if isinstance(value, dict):
        return {exactly(key): exactly(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value), [exactly(item) for item in value]
    return type(value), value


def with_token():
    private = Private()
    private._token = "a"  # noqa: S105
    return private


ARRIVING = {
    "serialization alias": (Written, Written(dry_run=True)),
    "validation alias": (Read, Read(dryRun=True)),
    "aliases inside": (dict[str, Box[Written]], {"a": Box(Written(dry_run=True))}),
    "root model": (RootModel[list[Read]], RootModel[list[Read]]([Read(dryRun=True)])),
    "strict": (Strict, Strict(day=date(2030, 1, 31), pair=(1, Colour.RED))),
    "strict with bytes": (Strict, Strict(day=date(2030, 1, 31), pair=(1, Colour.RED), raw=b"\xff")),
    "literal": (Literal[Colour.RED], Colour.RED),
    "numbered keys": (dict[Stage, dict[Literal[1, "2"], int]], {Stage.DONE: {1: 0, "2": 0}}),
    "optional keys": (dict[int | None, int], {1: 2, None: 3}),
    "tagged union": (Red | Blue, Blue()),
    "discriminator": (Annotated[Red | Blue, Field(discriminator="kind")], Blue()),
    "nested TypedDicts": (
        Person,
        {
            "address": {"since": date(2030, 1, 31)},
            "children": [{"address": {"since": date(2030, 2, 1), "floor": 1}, "children": []}],
        },
    ),
    "TypedDict in a dataclass": (Letter, Letter({"since": date(2030, 1, 31)})),
    "midnight": (date | datetime, datetime(2030, 1, 31, tzinfo=UTC)),
    "day": (datetime | date, date(2030, 1, 31)),
    "decimal": (float | Decimal, Decimal("1.1")),
    "factory": (Event, Event()),
}


@pytest.mark.parametrize("name", ARRIVING)
def test_arguments_and_results_arrive_equal(name):
    hint, value = ARRIVING[name]
    handler = handler_of(hint)

    assert exactly(read(handler, handler.encode(value))) == exactly(value)
    assert exactly(handler.returns.read(kept(value))) == exactly(value)


def test_a_released_worker_can_read_the_aliases_of_an_argument():
    for value in (Written(dry_run=True), Read(dryRun=True)):
        assert type(value).model_validate(handler_of(type(value)).encode(value)) == value


def test_a_result_is_stored_with_its_serialization_aliases_and_all_fields():
    assert kept([Written(), Patch()]) == [{"dryRun": False}, {"name": None, "age": None}]


@pytest.mark.parametrize("wrap", [lambda patch: [patch], lambda patch: {patch}])
def test_unset_fields_arrive_unset(wrap):
    value = wrap(Patch(name=None))
    handler = handler_of(type(value)[Patch])

    (patch,) = read(handler, handler.encode(value))

    assert patch.model_fields_set == {"name"}


def test_an_unset_field_is_sent_only_if_the_worker_needs_it():
    event = Event()
    assert handler_of(Event).encode(event) == {"id": str(event.id)}
    assert handler_of(Red | Blue).encode(Blue()) == {"kind": "blue"}

    event.tags.append("a")
    assert handler_of(Event).encode(event)["tags"] == ["a"]


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (Suspend | Restore, Restore(7), r"Restore\(user=7\) would arrive as Suspend.* `Literal`"),
        (Box[list[Suspend | Restore]], Box([Restore(7)]), r"in content\.0, Restore"),
        (list[Suspend] | list[Restore], [Restore(7)], "would arrive as Suspend"),
        (list[Suspend | Restore], (Restore(7),), "would arrive as Suspend"),
        (Suspend, Ban(7, days=3), "would arrive as Suspend"),
        (Suspend | dict[str, int], Suspend(7), "would arrive as {'user': 7}"),
        (Width | Height, Height(3), "would arrive as Width"),
        (Level | Rank, Rank.FIRST, "would arrive as <Level.LOW"),
        (list[int] | tuple[int, ...], (1,), r"would arrive as \[1\]"),
        (Hidden, Hidden(force=True), "in force, True would arrive as False"),
        (Salted, Salted(password="a"), "'salta' would arrive as 'saltsalta'"),  # noqa: S106
        (Private, with_token(), "in _token, 'a' would arrive as ''"),
    ],
    ids=lambda each: each[:20] if isinstance(each, str) else "",
)
def test_an_argument_that_would_change_is_refused(hint, value, message):
    with pytest.raises(TypeError, match=f"^any: it cannot be sent as .*{message}"):
        handler_of(hint).submission(value)


def test_a_result_that_several_types_could_have_written_is_not_guessed():
    with pytest.raises(Misfit, match=r"it may be Suspend\(user=7\) or Restore\(user=7\)"):
        handler_of(Suspend | Restore).returns.read(kept(Restore(7)))


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (Suspend, {"user": "7"}, Suspend(7)),
        (Box[date], Box("2030-01-31"), Box(date(2030, 1, 31))),
        (Box[Any], Box((1, 2)), Box([1, 2])),
        (set[int], [1, 1], {1}),
        (Sequence[date], (date(2030, 1, 31),), [date(2030, 1, 31)]),
        (Annotated[str, AfterValidator(str.lower)], "A", "a"),
        (Annotated[list[int], AfterValidator(sorted)], [2, 1], [1, 2]),
    ],
)
def test_conversions_that_the_annotation_asks_for_are_no_change(hint, value, expected):
    handler = handler_of(hint)

    assert read(handler, handler.encode(value)) == expected


def test_values_that_are_not_equal_to_their_copies_can_be_sent():
    twice = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))

    assert handler_of(datetime).encode(twice) == "2030-10-27T02:30:00+01:00"


def test_a_strict_model_still_refuses_other_types():
    with pytest.raises(NotStarted, match=r"pair\.0: Input should be a valid integer"):
        read(handler_of(Strict), {"day": "2030-01-31", "pair": ["1", "red"]})


@pytest.mark.parametrize(
    ("hint", "data", "message"),
    [
        (bool, "FALSCH", "must be bool, not 'FALSCH'"),
        (bool | None, "", "must be bool | None, not ''"),
        (int, "1.000", "it may mean 1 or 1000"),
        (datetime, "20300131", "a number is no date"),
        (datetime | None, "47514.5", "a number is no date"),
        (datetime, "20300131120000", "a number is no date"),
        (Row, {"count": "1.000", "at": "2030-01-31"}, "count: it may mean 1 or 1000"),
        (Row | None, {"count": "1", "at": "47514"}, "at: a number is no date"),
    ],
)
def test_text_that_would_be_misread_reaches_no_handler(hint, data, message):
    with pytest.raises(NotStarted, match=message):
        read(handler_of(hint), data)
    with pytest.raises(TypeError, match=message):
        handler_of(hint).submission(data)


@pytest.mark.parametrize(
    ("hint", "data", "expected"),
    [
        (bool, "false ", False),
        (int, "12.0", 12),
        (Decimal, "1.000", 1),
        (datetime, "1896048000", datetime(2030, 1, 31, tzinfo=UTC)),
        (datetime, 60, datetime(1970, 1, 1, 0, 1, tzinfo=UTC)),
    ],
)
def test_clear_text_is_read(hint, data, expected):
    assert read(handler_of(hint), data) == expected


def generated(seed):
    """A type that pydantic accepts, and whether it has a union."""
    source = random.Random(seed)
    while True:
        types = Types(source)
        try:
            made = types.any(depth=3)
            return made.hint, [made.value() for _ in range(3)], types.has_union
        except pydantic.PydanticUserError:  # Its own classes refuse a TypedDict in Python 3.11.
            continue
        except pydantic.ValidationError:  # Its dataclasses validate the values that we make.
            continue


@pytest.mark.slow
@given(st.integers(0, 2**32))
def test_values_of_generated_types_arrive_equal_or_are_refused(seed):
    hint, values, has_union = generated(seed)
    handler = handler_of(hint)

    for value in values:
        try:
            data = handler.encode(value)
        except TypeError:
            assert has_union  # Nothing else is a reason here.
            continue
        arrived = read(handler, data)
        assert arrived == value
        assert classes_in(arrived) == classes_in(value)


@pytest.mark.slow
@given(st.integers(0, 2**32))
@example(2102)
@example(2471)
@example(3541)
@example(4863)
@example(5677)
def test_results_of_generated_types_arrive_equal_or_stay_plain(seed):
    hint, values, has_union = generated(seed)

    for value in values:
        try:
            arrived = handler_of(hint).returns.read(kept(value))
        except Misfit:
            assert has_union
            continue
        assert arrived == value or (has_union and plain(arrived) == plain(value))
        assert set(classes_in(arrived)) <= set(classes_in(value))


def classes_in(value):
    """The user's classes in *value*, which `==` does not always tell apart."""
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
        items = [item for _, item in sorted(vars(value).items())]
    elif isinstance(value, dict):
        items = value.values()
    else:
        items = value if isinstance(value, list | tuple) else ()
    is_own = isinstance(value, BaseModel) or dataclasses.is_dataclass(value)
    is_own = is_own or (isinstance(value, Enum) and not isinstance(value, int | str))
    return [type(value)] * is_own + [kind for item in items for kind in classes_in(item)]
