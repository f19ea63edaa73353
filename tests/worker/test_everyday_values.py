"""Handlers receive and return values of the annotated types, whoever submits the task."""

from __future__ import annotations

import dataclasses
import json
import subprocess
import sys
import threading
import urllib.request
from collections import deque
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, TypedDict
from uuid import UUID

import numpy as np
import pytest
from pydantic import BaseModel, BeforeValidator, Field, SecretStr

from quorate import BlockingClient, Client, Context, Handler, TaskFailed, task
from quorate.testing.cluster import MemoryCluster
from tests.waiting import wait_until
from tests.worker.everyday_handlers import (
    Everything,
    Invoice,
    Item,
    Level,
    Order,
    Place,
    Size,
    everything,
    everything_in_process,
    later,
    total,
)

ORDER = Order(
    id=UUID(int=7),
    placed=datetime(2026, 3, 1, 12, 30, tzinfo=timezone(timedelta(hours=2))),
    items=[Item("pen", Decimal("1.10"), b"\xff"), Item("ink", Decimal("2.20"))],
    size=Size.LARGE,
    notes={date(2026, 3, 2): "call"},
)
EVERYTHING = Everything(
    at=datetime(2026, 3, 1, 12, 30, 0, 5, tzinfo=UTC),
    day=date(2026, 3, 1),
    hour=time(12, 30),
    span=timedelta(days=-1, microseconds=3),
    price=Decimal("0.10"),
    id=UUID(int=1),
    size=Size.SMALL,
    level=Level.HIGH,
    path=Path("/tmp/a"),  # noqa: S108 - Nothing is written.
    raw=b"\xff\x00",
    tags={"a", "b"},
    fixed=frozenset({1, 2}),
    pair=(1, "a"),
    place=Place(3, 4),
    by_number={1: UUID(int=2)},
    either=Item("pen", Decimal(1)),
    invoice=Invoice(invoiceNumber=5, due=date(2026, 4, 1), order=ORDER),
)


@pytest.fixture(scope="module")
def cluster() -> Iterator[MemoryCluster]:
    with MemoryCluster() as cluster:
        cluster.serve(everything, everything_in_process, later, total, *RESULTS, *PLAIN)
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: MemoryCluster) -> Iterator[BlockingClient]:
    with BlockingClient(cluster.url) as client:
        yield client


def post(cluster: MemoryCluster, type_: str, data: Any) -> str:
    """Submit a task as `curl` does, and return its id."""
    request = urllib.request.Request(  # noqa: S310 - It is the test's own node.
        f"{cluster.url}/tasks",
        data=json.dumps({"type": type_, "data": data}).encode(),
        headers={"Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=10) as response:  # noqa: S310
        task_id: str = json.load(response)["task_id"]
        return task_id


@pytest.mark.slow
@pytest.mark.parametrize("handler", [everything, everything_in_process])
def test_everyday_values_travel_to_the_handler_and_back(
    client: BlockingClient, handler: Handler[[Everything], Everything]
) -> None:
    assert client.submit(handler, EVERYTHING).result(timeout=30) == EVERYTHING


def test_a_task_written_by_hand_arrives_as_annotated(
    cluster: MemoryCluster, client: BlockingClient
) -> None:
    order = {
        "id": "00000000-0000-0000-0000-000000000007",
        "placed": "2026-03-01T12:30:00Z",
        "items": [{"name": "pen", "price": "1.10"}, {"name": "ink", "price": 2.2}],
    }

    ordered = post(cluster, "everyday.total", {"order": order, "discount": 1})
    moved = post(cluster, "everyday.later", {"start": "2026-03-01T12:00:00Z", "by": "PT90M"})

    assert client.handle(ordered, total).result(timeout=30) == Decimal("2.30")
    assert client.handle(ordered).result() == "2.30"
    assert client.handle(moved, later).result(timeout=30) == datetime(
        2026, 3, 1, 13, 30, tzinfo=UTC
    )


async def test_a_handle_can_be_awaited_for_the_annotated_result(cluster: MemoryCluster) -> None:
    async with Client(cluster.url) as client:
        handle = await client.submit(total, ORDER, discount=Decimal("0.30"))
        (another,) = await client.submit_many([total.submission(ORDER)])

        assert await handle == Decimal("3.00")
        assert await another == Decimal("3.30")


def test_data_for_a_type_by_name_may_have_everyday_values_too(client: BlockingClient) -> None:
    handle = client.submit("everyday.total", {"order": ORDER})

    assert handle.result(timeout=30) == "3.30"


# Results. Without an annotation, they are returned in their JSON form.


@task("everyday.result")
def result(_context: Context, name: str):  # type: ignore[no-untyped-def]
    return RETURNED[name][0]


@task("everyday.scalar")
def scalar(_context: Context) -> np.float32:
    return np.float32(0.5)


@task("everyday.wrong")
def wrong(_context: Context) -> date:
    return "no date"  # type: ignore[return-value]


@task("everyday.unspeakable")
def unspeakable(_context: Context) -> Any:
    return object()


RESULTS = (result, scalar, wrong, unspeakable)
RETURNED: dict[str, tuple[Any, Any]] = {
    "numpy integer": (np.int64(3), 3),
    "numpy bool": ({"ok": np.bool_(True)}, {"ok": True}),
    "numpy date": (np.datetime64("2026-03-01T10:00:00", "ns"), "2026-03-01T10:00:00"),
    "numpy array": (np.array([[1, 2], [3, 4]]), [[1, 2], [3, 4]]),
    "long double": (np.longdouble(0.5), 0.5),
    "number keys": ({1: {None: "a"}, 2.5: {True: 2}}, {"1": {"null": "a"}, "2.5": {"true": 2}}),
    "date keys": ({date(2026, 3, 1): 1}, {"2026-03-01": 1}),
    "enum keys": ({Level.HIGH: 1, Size.SMALL: 2}, {"2": 1, "small": 2}),
    "set of objects": ({Item("b", Decimal(1)), Item("a", Decimal(1))}, ...),
    "deque and views": ([deque([1]), {"a": 1}.keys(), {"a": 1}.values()], [[1], ["a"], [1]]),
}
RETURNED["set of objects"] = (
    RETURNED["set of objects"][0],
    [{"name": name, "price": "1", "picture": b""} for name in "ab"],
)


@pytest.mark.parametrize("name", RETURNED)
def test_a_result_with_an_obvious_form_never_fails(client: BlockingClient, name: str) -> None:
    assert client.submit(result, name).result(timeout=30) == RETURNED[name][1]


def test_a_numpy_scalar_comes_back_as_one(client: BlockingClient) -> None:
    assert type(client.submit(scalar).result(timeout=30)) is np.float32


def test_a_result_that_is_not_as_annotated_raises(client: BlockingClient) -> None:
    handle = client.submit(wrong)

    with pytest.raises(TypeError, match=r"completed, but the result must be datetime\.date, not"):
        handle.result(timeout=30)
    assert client.result(handle.id) == "no date"


def test_a_result_without_a_form_in_json_fails_and_names_its_type(client: BlockingClient) -> None:
    with pytest.raises(
        TaskFailed, match="cannot be reported: 'object' objects cannot be converted"
    ):
        client.submit(unspeakable).result(timeout=30)


# Values that do not match the handler's type annotations.


@pytest.mark.parametrize(
    ("type_", "data", "message"),
    [
        (
            "everyday.later",
            {"start": "soon", "by": 5},
            "everyday.later: start must be datetime.datetime, not 'soon': ",
        ),
        (
            "everyday.total",
            {"order": dataclasses.asdict(ORDER) | {"items": [{"name": "pen"}]}},
            "items.0.price: Field required",
        ),
    ],
)
async def test_a_task_that_does_not_fit_the_annotations_waits_for_another_worker(
    cluster: MemoryCluster, type_: str, data: dict[str, Any], message: str
) -> None:
    async with Client(cluster.url) as client:
        handle = await client.submit(type_, data)

        async def refused() -> dict[str, Any] | None:
            task = await handle.task()
            return task if task["status"] == "retrying" else None

        task = await wait_until(refused, what="the refusal")
        await handle.cancel()

    assert message in task["error"]
    assert task["attempts"] == 0  # The task has not used any attempt.


def test_an_argument_that_does_not_fit_is_refused_before_anything_is_sent() -> None:
    with BlockingClient("http://127.0.0.1:9") as client:  # No node.
        with pytest.raises(TypeError, match=r"later: by must be datetime\.timedelta, not 'long'"):
            client.submit(later, datetime.now(UTC), "long")  # type: ignore[call-overload]
        with pytest.raises(TypeError, match="total: order cannot be sent: 'object' objects"):
            client.submit(total, object())  # type: ignore[call-overload]


# Handlers in the style of earlier versions.


@task("everyday.bare")
def bare(_context: Context, data, more=None):  # type: ignore[no-untyped-def]
    return [data, more]


@task("everyday.sloppy")
def sloppy(_context: Context, data: Iterable[int], more: int = None) -> Any:  # type: ignore[assignment]  # noqa: RUF013
    return [list(data), list(data), more]


PLAIN = (bare, sloppy)


@pytest.mark.parametrize("data", ["2026-03-01", 5, [1], {"a": None}, b"\xff"])
def test_handlers_without_precise_annotations_get_the_data_as_it_is(
    client: BlockingClient, data: Any
) -> None:
    assert client.submit(bare, data, data).result(timeout=30) == [data, data]


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (int, "12", 12),
        (float | None, "1.5", 1.5),
        (bool, "true", True),
        (str, 7, "7"),
    ],
)
def test_scalars_from_csv_and_forms_are_converted_if_they_fit(
    hint: Any, value: Any, expected: Any
) -> None:
    converted = handler_of(hint).read({"it": value})["it"]

    assert (converted, type(converted)) == (expected, type(expected))


def test_none_fits_a_parameter_whose_default_it_is(client: BlockingClient) -> None:
    assert client.submit(sloppy, [1, 2], None).result(timeout=30) == [[1, 2], [1, 2], None]


@pytest.mark.slow
def test_plain_values_do_not_load_pydantic() -> None:
    program = """
import sys
from quorate import Context, task
from quorate.worker.kept_values import kept

@task("greet")
def greet(context: Context, name: str, times: int = 1, more: dict = None) -> str: ...

data = greet.encode("World", times=2, more={"a": [1]})
assert greet.read(greet.bind(data)) == data == kept(data)
assert greet.returns.read("Hello") == "Hello"
assert "pydantic" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


# Other types that a handler's parameter may have.


class Picture(TypedDict):
    taken: datetime


class Login(BaseModel):
    password: SecretStr


def handler_of(hint: Any) -> Handler[..., Any]:
    def handle(_context: Context, it: Any) -> None: ...

    handle.__annotations__["it"] = hint
    return task("everyday.any")(handle)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[Picture], [{"taken": datetime(2026, 3, 1, tzinfo=UTC)}]),
        (Iterable[date] | None, [date(2026, 3, 1)]),
        (date | datetime, datetime(2026, 3, 1, 12, tzinfo=UTC)),
        (Annotated[int, Field(gt=0)], 3),
        (set[tuple[int, str]], {(1, "a"), (2, "b")}),
    ],
    ids=["list", "optional", "union", "constrained", "set"],
)
def test_an_annotation_may_be_made_of_others(hint: Any, value: Any) -> None:
    handler = handler_of(hint)

    assert handler.read(handler.bind(handler.encode(value))) == {"it": value}


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (Annotated[int, Field(gt=0)], -3, "it must be int, not -3: Input should be greater than 0"),
        (bytes, ["x" * 200], r"it must be bytes, not \['x{98}…: Input should be a valid bytes"),
        (threading.Event, threading.Event(), "it cannot be sent as threading.Event"),
        (Login, Login(password=SecretStr("a")), "it cannot be sent: in password, 'SecretStr'"),
        (date, ORDER.placed, r"it must be .* send its date\(\), or annotate it with datetime"),
        (np.ndarray, np.ones(1), r"it .* tolist\(\), and annotate the type that you send"),
        (Iterable[int], iter([1]), "it cannot be sent: 'list_iterator' objects"),
    ],
    ids=["constrained", "bytes", "unsupported", "secret", "datetime", "array", "iterator"],
)
def test_an_argument_that_cannot_be_sent_is_named(hint: Any, value: Any, message: str) -> None:
    with pytest.raises(TypeError, match=f"^everyday.any: {message}"):
        handler_of(hint).encode(value)


@pytest.mark.slow
def test_an_annotation_that_is_not_supported_leaves_the_data_as_it_is() -> None:
    assert handler_of(threading.Event).read({"it": {"a": 1}}) == {"it": {"a": 1}}


class Mixed(Enum):
    PAIR = (1, "a")
    RATE = Decimal("0.19")
    DAY = date(2026, 3, 1)
    ITEM = Item("pen", Decimal(1))
    TEXT = "text"


@pytest.mark.parametrize("hint", [list[Mixed], list[Mixed | None], list[Mixed | int]])
def test_an_enumeration_may_have_values_that_json_lacks(hint: Any) -> None:
    handler = handler_of(hint)

    assert handler.read(handler.bind(handler.encode([*Mixed]))) == {"it": [*Mixed]}


@pytest.mark.slow
def test_a_validator_may_read_the_plain_form_of_such_a_value() -> None:
    handler = handler_of(Annotated[Mixed, BeforeValidator(date.fromisoformat)])

    assert handler.read({"it": "2026-03-01"}) == {"it": Mixed.DAY}
