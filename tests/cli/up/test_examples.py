"""The task that `quorate up --app` suggests."""

from __future__ import annotations

import json
import shlex
from dataclasses import dataclass
from datetime import date
from enum import Enum
from pathlib import Path
from typing import Literal

import pydantic
import pytest

from quorate import BlockingClient, Encrypted, Submission, task
from quorate.cli.up.application_process import report_on
from quorate.cli.up.demo import curl_commands
from quorate.cli.up.examples import example_task

pytestmark = pytest.mark.slow


class Colour(Enum):
    RED = "red"


@dataclass
class Line:
    colour: Colour
    day: date
    note: str = ""


@dataclass
class User:
    id: int


class Order(pydantic.BaseModel):
    lines: list[Line]
    first: Line
    coupon: str | None
    count: int = 1


def nothing() -> None: ...
def text(address: str | None) -> None: ...
def untyped(_context, value): ...
def several(width: int, mode: Literal["fit", "fill"], dry: bool = False) -> None: ...
def record(order: Order) -> None: ...
def by_id(user_id: int) -> None: ...
def by_inner_id(user: User) -> None: ...
def unknown(path: Path) -> None: ...


@pytest.mark.parametrize(
    ("function", "data"),
    [
        (nothing, None),
        (text, "Hello World"),
        (untyped, "Hello World"),
        (several, {"width": 1, "mode": "fit"}),
        (record, {"lines": [], "first": {"colour": "red", "day": "2030-01-31"}, "coupon": None}),
    ],
)
def test_the_data_fits_the_handlers_parameters(function, data):
    assert example_task([task("a")(function)]) == {"type": "a", "data": data}


def test_the_simplest_handler_that_a_local_worker_runs_is_chosen():
    handlers = [task("a")(several), task("b")(text), task("c", requires=["gpu"])(nothing)]

    assert example_task(handlers)["type"] == "b"


def test_a_handler_with_a_limit_is_the_last_choice():
    handlers = [task("a", limits=["mail"])(nothing), task("b")(several)]

    assert example_task(handlers)["type"] == "b"


@pytest.mark.parametrize("function", [by_id, by_inner_id])
def test_no_id_is_made_up(function):
    assert example_task([task("a")(function)]) is None


SCHEDULED = """
from quorate import schedule, task

@schedule("0 3 * * *")
@task("clean_up")
def clean_up(): pass

@task("purge")
def purge(): pass

@task("greet")
def greet(name: str): pass
"""


def test_no_type_is_suggested_that_has_a_schedule_in_the_code_or_in_the_cluster(
    quorate_cluster, tmp_path, monkeypatch
):
    (tmp_path / "with_schedules.py").write_text(SCHEDULED)
    monkeypatch.syspath_prepend(tmp_path)
    BlockingClient().put_schedule("nightly", Submission("purge"), cron="@daily")

    report = report_on(quorate_cluster.url, ["with_schedules"])

    assert report["example"] == {"type": "greet", "data": "Hello World"}


def test_no_task_is_suggested_if_none_can_be_made_up():
    example = example_task([task("a")(unknown)])

    assert "POST" not in curl_commands(["http://here"], example)


def test_a_shell_reads_the_body_as_it_was_meant():
    body = {"type": "it's", "data": "$HOME"}
    line = next(
        each for each in curl_commands(["http://here"], body).splitlines() if " -d " in each
    )

    assert json.loads(shlex.split(line)[1]) == body


def test_no_example_sends_an_encrypted_parameter_in_clear(caplog):
    @task("verify")
    def verify(iban: Encrypted[str]) -> None:
        pass

    assert example_task([verify]) is None
    assert caplog.records == []
