"""`Limit` and `Queue`, and how submissions name them."""

from __future__ import annotations

import pickle
import subprocess
import sys
from datetime import timedelta

import pytest

from quorate import Limit, Queue, Submission, task
from quorate.gateway.resources import limits, queues
from quorate.worker.tasks import options_of, queues_of

CRM = Limit("crm", rate="10/minute", per="tenant")
IMAGES = Queue("images", max_concurrency=5)


@pytest.mark.parametrize(
    ("rate", "count", "seconds"),
    [
        ("10/minute", 10, 60),
        ("10/m", 10, 60),
        ("3 / second", 3, 1),
        ("100/5 minutes", 100, 300),
        ("1/1.5h", 1, 5_400),
        ("2/day", 2, 86_400),
        ("10/60", 10, 60),
        ({"count": 4, "seconds": timedelta(seconds=2.5)}, 4, 2.5),
    ],
)
def test_a_rate_is_a_text_or_a_mapping(rate, count, seconds):
    assert Limit("a", rate=rate).settings == {
        "rate": {"count": count, "seconds": seconds, "burst": 1}
    }


@pytest.mark.parametrize(
    ("name", "settings", "message"),
    [
        ("a", {}, "Limit 'a': give concurrency, rate, or both"),
        ("a b", {"concurrency": 1}, "name must be 1 to 128 letters"),
        ("a", {"concurrency": 0}, "concurrency must be an integer from 1 to 1000000, not 0"),
        ("a", {"rate": "10/week"}, "rate must be a count and a period .* not '10/week'"),
        ("a", {"rate": "10/"}, "rate must be a count and a period"),
        ("a", {"rate": "0/minute"}, "rate.count must be an integer from 1"),
        ("a", {"rate": 10}, "rate must be a text such as '10/minute'.* not 10"),
        ("a", {"concurrency": 1, "per": "user"}, "per must be one of tenant, not 'user'"),
    ],
)
def test_an_invalid_limit_is_refused_where_it_is_declared(name, settings, message):
    with pytest.raises(ValueError, match=message):
        Limit(name, **settings)


def test_an_unknown_setting_of_a_queue_is_named():
    with pytest.raises(TypeError, match="unknown setting concurrency; there are max_concurrency"):
        Queue("a", concurrency=1)


NUMBERS = [0, 1, 1_000, 1_001, 10**6, 10**6 + 1, 315_360_000, 315_360_001, 10**9, 10**9 + 1, 0.5]
VALUES = [
    *NUMBERS,
    True,
    "tenant",
    *({"count": number, "seconds": 1} for number in NUMBERS),
    *({"count": 1, "seconds": number} for number in NUMBERS),
    *({"count": 1, "seconds": 1, "burst": number} for number in NUMBERS),
    *({"t" * length: number} for number in NUMBERS for length in (0, 128, 129)),
]


@pytest.mark.parametrize(
    ("kind", "shape", "least"),
    [(Limit, limits.SETTINGS, {"concurrency": 1}), (Queue, queues.SETTINGS, {})],
)
def test_a_declaration_accepts_what_its_route_accepts(kind, shape, least):
    def is_accepted(settings):
        try:
            return not shape.read(kind("a", **settings).settings).has_errors
        except ValueError:
            return False

    names = [
        field.name
        for field in shape.fields
        if field.name not in ("owners", "only_if_missing", "keep", "worker")
    ]
    cases = [least | {name: value} for name in names for value in VALUES]

    assert [case for case in cases if is_accepted(case) == shape.read(case).has_errors] == []


def test_declarations_of_the_same_settings_are_equal():
    same = Limit("crm", rate={"count": 10, "seconds": 60}, per="tenant")

    assert {CRM: 3}[same] == 3
    assert pickle.loads(pickle.dumps(CRM)) == CRM  # noqa: S301
    assert Limit("crm", rate="11/minute", per="tenant") != CRM
    assert Queue("a", weight=1, rate=None) == Queue("a")
    assert Queue("a", rate="1/s") != Limit("a", rate="1/s")


@pytest.mark.parametrize(
    ("given", "units"),
    [
        ([CRM], {"crm": 1}),
        ((CRM, "mail"), {"crm": 1, "mail": 1}),
        ({CRM: 3, "mail": 2}, {"crm": 3, "mail": 2}),
    ],
)
def test_a_submission_names_its_limits_and_its_queue(given, units):
    body = Submission("a", limits=given, queue=IMAGES).body()

    assert (body["limits"], body["queue"]) == (units, "images")


@pytest.mark.parametrize("given", ["crm", CRM, [IMAGES]])
def test_limits_of_another_form_are_refused(given):
    with pytest.raises(TypeError, match="limits must"):
        Submission("a", limits=given).body()


def test_a_worker_registers_the_names():
    handlers = {"a": task("a", limits=[CRM], queue=IMAGES)(lambda _context: None)}

    assert options_of(handlers) == {"a": {"limits": {"crm": 1}, "queue": "images"}}
    assert queues_of(handlers) == ("default", "images")


def test_declaring_imports_neither_the_client_nor_the_worker():
    program = (
        "import sys; from quorate import Limit, Queue; Limit('a', rate='1/s');"
        "sys.exit(any(name.startswith(('aiohttp', 'quorate.worker')) for name in sys.modules))"
    )

    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
