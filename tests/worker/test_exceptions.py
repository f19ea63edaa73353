"""A handler's exception is reported correctly, even if its methods fail."""

from __future__ import annotations

import sys
from collections.abc import Callable
from decimal import Decimal
from http import HTTPStatus
from typing import Any

import msgpack
import pytest

from quorate.gateway.resources.attempts import EXCEPTION
from quorate.gateway.resources.diagnostics import EXCEPTION_BYTES_MAX
from quorate.worker import exceptions
from quorate.worker.exceptions import describe


class CardDeclined(Exception):
    def __init__(self, code: int, **more: Any) -> None:
        super().__init__(f"declined with code {code}")
        self.code = code
        self.__dict__ |= more


class Mute(Exception):
    """An exception whose text cannot be read, because its methods fail."""

    def __str__(self) -> str:
        raise KeyError("no words")

    __repr__ = __str__


class Endless(Exception):
    """Reading an attribute that does not exist recurses forever."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)


def raise_(error: BaseException, cause: BaseException | None = None) -> None:
    raise error from cause


def raised(error: BaseException, cause: BaseException | None = None) -> BaseException:
    """*error* after it was raised, so it has a traceback."""
    return caught(lambda: raise_(error, cause))


def deep(levels: int) -> None:
    if levels == 0:
        raise ValueError("at the bottom")
    # Two functions, because Python prints a repeated line only three times.
    (deep if levels % 2 else _deeper)(levels - 1)


def _deeper(levels: int) -> None:
    deep(levels)


def caught(work: Callable[[], object]) -> BaseException:
    try:
        work()
    except BaseException as error:  # noqa: BLE001 - The test inspects whatever was raised.
        return error
    raise AssertionError("nothing was raised")


def test_an_exception_has_its_type_traceback_and_attributes() -> None:
    described = describe(
        raised(CardDeclined(402, rate=2.5, sent={"key": "k"}, is_new=False, _own=1))
    )

    assert described["type"] == f"{__name__}.CardDeclined"
    assert described["attributes"] == {"code": 402, "rate": 2.5, "is_new": False}
    assert described["traceback"].startswith("Traceback (most recent call last):\n")
    assert "    raise error from cause\n" in described["traceback"]
    assert described["traceback"].endswith("CardDeclined: declined with code 402\n")


def test_attributes_in_slots_count() -> None:
    described = describe(caught(lambda: open("/nowhere/at/all")))  # noqa: PTH123, SIM115 - as users do.

    assert described["type"] == "FileNotFoundError"
    assert described["attributes"] == {
        "errno": 2,
        "strerror": "No such file or directory",
        "filename": "/nowhere/at/all",
    }


@pytest.mark.parametrize(
    ("error", "attributes"),
    [
        (ValueError("no luck"), {}),
        (ValueError("no luck", {"key": "k"}), {}),
        (CardDeclined(HTTPStatus.GONE), {"code": 410}),
        (CardDeclined(2**64, a=Decimal(1), b=b"k", c=["k"], d=float("nan"), e=Mute()), {}),
        (CardDeclined(1, x="\ud800\x1b"), {"code": 1, "x": "\\ud800\x1b"}),
        (CardDeclined(1, x="x" * 5_000), {"code": 1, "x": "x" * 1_000}),
    ],
)
def test_attributes_are_small_scalars(error: Exception, attributes: object) -> None:
    assert describe(error)["attributes"] == attributes


def test_causes_are_told_first() -> None:
    text = describe(raised(CardDeclined(402), raised(ConnectionError("reset"))))["traceback"]

    first, second = text.split("The above exception was the direct cause of the following")
    assert "ConnectionError: reset" in first
    assert "CardDeclined: declined with code 402" in second


def test_all_exceptions_of_a_group_are_told() -> None:
    group = ExceptionGroup("two failed", [KeyError("one"), Mute()])

    text = describe(raised(group))["traceback"]

    assert "ExceptionGroup: two failed (2 sub-exceptions)" in text
    assert "KeyError: 'one'" in text
    assert "Mute: <exception str() failed>" in text


def test_an_exception_whose_attributes_raise_has_its_frames() -> None:
    described = describe(caught(lambda: raise_(Endless(5))))

    assert described["attributes"] == {}
    assert "in raise_" in described["traceback"]
    assert "Endless: 5\n" in described["traceback"]  # Newer Pythons add a line about its notes.


def test_of_a_deep_stack_the_innermost_frames_are_kept() -> None:
    text = describe(caught(lambda: deep(300)))["traceback"]

    assert len(text.encode()) <= exceptions.TRACEBACK_BYTES_MAX
    assert text.count("  File ") == 50
    assert text.endswith('    raise ValueError("at the bottom")\nValueError: at the bottom\n')


def chain(links: int) -> BaseException:
    error = raised(ValueError("the first"))
    for number in range(links):
        error = raised(ValueError(f"number {number} " + "ä" * 100), error)
    return raised(ValueError("the last"), error)


def test_of_a_long_chain_the_first_and_the_last_are_kept() -> None:
    text = describe(chain(200))["traceback"]

    assert "ValueError: the first" in text
    assert "bytes omitted" in text
    assert text.endswith("ValueError: the last\n")


def test_a_long_message_leaves_room_for_the_frames() -> None:
    text = describe(raised(ValueError("x" * 1_000_000)))["traceback"]

    assert "in raise_" in text
    assert "xxx… 1,000,013 characters" in text


@pytest.mark.parametrize(
    "error",
    [
        CardDeclined(1, **{f"{'ä' * 250}{n}": "ä" * 5_000 for n in range(200)}),
        CardDeclined(1, **{"a" * 500: 1, "": 1}),
        CardDeclined(1, nested=eval("[" * 80 + "]" * 80)),  # noqa: S307 - deeper than a body may be.
        chain(200),
        type("ä" * 1_000, (Exception,), {})("\ud800" * 20_000),
        caught(lambda: deep(sys.getrecursionlimit())),
    ],
    ids=["attributes", "names", "depth", "chain", "type", "recursion"],
)
def test_whatever_was_raised_a_node_accepts_its_description(error: BaseException) -> None:
    described = describe(error)

    assert msgpack.unpackb(EXCEPTION.check(described)) == described
    assert len(msgpack.packb(described)) <= EXCEPTION_BYTES_MAX


def test_an_exception_is_described_if_its_source_cannot_be_read() -> None:
    class Loader:
        def get_source(self, name):
            raise RuntimeError(name)

    code = compile("1 / 0", "unreadable.py", "exec")
    with pytest.raises(ZeroDivisionError) as raised:
        exec(code, {"__name__": "unreadable", "__loader__": Loader()})  # noqa: S102

    assert describe(raised.value)["traceback"].startswith("ZeroDivisionError: division by zero")
