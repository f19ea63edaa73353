"""`quorate codegen`. tests/typescript compiles and uses the TypeScript that it writes."""

import json
from datetime import date
from typing import Any

import pydantic
import pytest
from jsonschema_rs import Draft202012Validator

from quorate import task
from quorate.cli.codegen.catalogue import catalogue_of
from quorate.conversion.values import to_text
from tests.typescript import handlers
from tests.typescript.project import EXAMPLE, ROOT
from tests.typescript.values import EVERYTHING, drawn

pytestmark = pytest.mark.slow

SHOP = """
from __future__ import annotations
import socket
from dataclasses import dataclass
from typing import Literal
from quorate import Context, Encrypted, batch_task, task

@dataclass
class Tasks:
    secret: Encrypted[str]
    rest: list[Tasks]

@task("odd", former_names=["older"])
def odd(context: Context, a: socket.socket, b: Missing, c: Encrypted[Missing], d: int = None): ...

@task("nested")
def nested(tasks: Tasks, kind: Literal["a", 1] = "a") -> Encrypted[int]: ...

@batch_task("rows", size=10, queue="bulk")
def rows(items: list[int]) -> list[str]: ...
"""


@pytest.fixture
def shop(command_line):
    (command_line.directory / "shop.py").write_text(SHOP)
    return command_line


def test_the_examples_file_is_up_to_date(command_line):
    arguments = [f"examples.typescript.{name}" for name in ("stories", "rendering")]
    arguments += ["--output", str(EXAMPLE / "tasks.ts"), "--check"]

    done = command_line.run_fresh("codegen", *arguments, PYTHONPATH=str(ROOT))

    assert done.returncode == 0, done.stderr


def test_check_fails_for_a_missing_or_outdated_file_and_writes_nothing(shop):
    command = ("codegen", "shop", "--output", "tasks.ts")
    missing = shop.run(*command, "--check")
    shop.run(*command)
    written = (shop.directory / "tasks.ts").read_text()
    (shop.directory / "shop.py").write_text(SHOP.replace("list[str]", "list[bytes]"))

    outdated = shop.run(*command, "--check")

    assert (missing.returncode, outdated.returncode) == (1, 1)
    assert "tasks.ts does not exist" in missing.stderr
    assert "tasks.ts is out of date" in outdated.stderr
    assert (shop.directory / "tasks.ts").read_text() == written


@pytest.mark.parametrize(
    ("name", "status", "message"),
    [("tasks.py", 2, "must end in .ts or .json"), ("no/tasks.ts", 1, "cannot use no/tasks.ts")],
)
def test_a_wrong_file_is_refused(shop, name, status, message):
    done = shop.run("codegen", "shop", "--output", name)

    assert done.returncode == status
    assert message in done.stderr


def test_unusual_handlers_are_described(shop):
    shop.run("codegen", "shop", "--output", "tasks.json")

    tasks = json.loads((shop.directory / "tasks.json").read_text())["properties"]

    arguments = {k: v["properties"]["arguments"]["properties"] for k, v in tasks.items()}
    assert arguments["odd"] == arguments["older"]
    assert arguments["odd"] == {
        "a": {},
        "b": {},
        "c": {"x-encrypted": True},
        "d": {"anyOf": [{"type": "integer"}, {"type": "null"}]},
    }
    assert arguments["nested"]["tasks"]["x-encrypted"] == {
        "members": {"secret": True, "rest": {"items": True}}
    }
    assert arguments["rows"] == {"items": {"type": "integer"}}
    assert tasks["rows"]["properties"]["result"] == {"type": "string"}
    assert tasks["rows"]["x-options"] == {"queue": "bulk"}


def test_the_schema_accepts_what_python_sends_and_returns():
    catalogue = catalogue_of({"same": handlers.same})
    validator = Draft202012Validator(catalogue)

    for value in drawn(EVERYTHING):
        sent = {"arguments": {"value": handlers.same.encode(value)}, "result": value}
        validator.validate(json.loads(to_text({"same": sent})))
    assert not validator.is_valid({"same": {"arguments": {"value": {}}}})


def test_an_unsupported_type_is_named(shop):
    done = shop.run("codegen", "shop", "--output", "tasks.ts")

    assert "odd: arguments.a cannot be described" in done.stderr
    assert done.stderr.count("cannot be described") == 6  # Three for each name of the task.


def test_a_field_that_cannot_be_described_is_named_with_its_reason(caplog):
    class Invoice(pydantic.BaseModel):
        notes: dict[str, Any]
        due: date
        _german = pydantic.field_serializer("due")(lambda _, day: f"{day:%d.%m.%Y}")

    def bill() -> Invoice: ...

    catalogue_of({"bill": task("bill")(bill)})

    (message,) = caplog.messages
    assert message.startswith("Invoice.due cannot be described")
    assert message.endswith("its serializer has no return annotation")
