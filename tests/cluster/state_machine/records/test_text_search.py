"""Texts in payloads: the same values match in JSON and in msgpack."""

import json

import msgpack
import pytest

from quorate.base.values.payloads import JSON, MSGPACK
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter

FORMATS = {
    JSON: lambda value: json.dumps(value, ensure_ascii=False).encode(),
    MSGPACK: msgpack.packb,
}


def found(driver, text):
    page = driver.machine.answer(ListTasks(TaskFilter(text=text)))
    return [task.id for task in page.tasks]


@pytest.mark.parametrize("content_type", FORMATS)
@pytest.mark.parametrize(
    ("value", "text", "is_found"),
    [
        ({"to": "someone@example.com"}, "one@ex", True),
        ({"to": ["a", {"name": "b"}]}, "name", True),
        ("a\nbc", "a\nb", True),
        ("a\nbc", "nbc", False),
        (r"C:\new", r"\new", True),
        ('say "hello"', '"hello', True),
        ("Straße 7", "aße", True),
        ({"order": 1234567}, "2345", True),
        ([-1.5], "-1.5", True),
        ([1, 2], "1, 2", False),
        ([True, None, "x"], "true", False),
        (["a", "b"], 'a", "b', False),
        ({"a": 1}, "1e", False),
        ([97], "a", False),
        (["x" * 65], "Ax", False),
    ],
)
def test_a_text_is_found_in_strings_names_and_numbers(driver, content_type, value, text, is_found):
    driver.submit("a", payload=FORMATS[content_type](value), content_type=content_type)

    assert found(driver, text) == ["a"] * is_found


@pytest.mark.parametrize(
    "payload", [b"no msgpack 1", msgpack.packb({b"bytes as a name 1": 1}), b"\x91"]
)
def test_what_is_no_valid_payload_is_searched_as_bytes(driver, payload):
    driver.submit("a", payload=payload, content_type=MSGPACK)
    driver.submit("b", payload=payload, content_type="text/plain")

    assert found(driver, "1") == ["b", "a"] * (b"1" in payload)


def test_bytes_are_not_searched(driver):
    driver.submit("a", payload=msgpack.packb([b"secret"]), content_type=MSGPACK)

    assert found(driver, "secret") == []


def test_results_and_errors_are_searched_too(driver):
    driver.worker(slots=3)
    driver.submit("completes", "fails", "runs")
    driver.complete("completes", result=b"a result")
    driver.fail("fails", error="an error", retry=False)

    assert found(driver, "a result") == ["completes"]
    assert found(driver, "an error") == ["fails"]
    assert found(driver, "r") == ["fails", "completes"]
