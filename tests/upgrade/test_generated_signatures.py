"""Generated signatures and calls. The judges are a direct call, and the last release."""

from __future__ import annotations

import json
import random
import subprocess
import sys
from collections import Counter
from typing import NamedTuple

import pytest

from tests.upgrade import signature_calls
from tests.upgrade.released import REPOSITORY, program
from tests.upgrade.signature_calls import called, function_with, run, sent

pytestmark = pytest.mark.slow

SIGNATURES = 200
OBJECTS = ["{}", "{'a': 1}", "{'b': 2}", "{'a': 1, 'b': 2}", "{'other': {'a': 3}}"]
ANYTHING = ["0", "7", "False", "'text'", "None", "[1, 2]", *OBJECTS]
VALUES = {
    "": ANYTHING,
    "Any": ANYTHING,
    "int": ["0", "7"],
    "str | None": ["'text'", "None"],
    "list[int]": ["[]", "[1, 2]"],
    "date": ["date(2030, 1, 31)"],
    "dict": OBJECTS,
    "Filter": ["{}", "{'z': 1}"],
    "Filter | None": ["None", "{'z': 1}"],
    "'MailContext'": OBJECTS,
}


class Part(NamedTuple):
    name: str
    kind: str  # "/", "either", "*", "keyword" or "**".
    hint: str
    default: str


class Generated:
    """A signature, with what the manual says about its first parameter."""

    def __init__(self, rng):
        counts = {"/": [0] * 8 + [1, 2], "either": [0, 1, 1, 2, 2, 3], "*": [0] * 5 + [1]}
        counts |= {"keyword": [0, 0, 0, 1, 2], "**": [0] * 5 + [1]}
        kinds = [kind for kind, each in counts.items() for _ in range(rng.choice(each))]
        self.rng, self.parts, default = rng, [], ""
        for name, kind in zip("abcdefghi", kinds, strict=False):
            hint = rng.choice(["", "", "", *VALUES])
            has_default = "*" not in kind and (
                rng.random() < 0.4 or (default and kind != "keyword")
            )
            default = rng.choice(["None", *VALUES[hint]]) if has_default else ""
            self.parts.append(Part(name, kind, hint, default))
        self.role = self._role()
        self.text = self._text()
        self.data_parts = self.parts[self.role == "context" :]

    def _role(self):
        if not self.parts or self.parts[0].kind not in ("/", "either"):
            return "data"
        first = self.parts[0]
        if self.rng.random() < 0.25:
            marks = [{"name": "context"}, {"name": "ctx"}, {"name": "_ctx"}, {"hint": "Context"}]
            self.parts[0] = first._replace(**{"hint": ""} | self.rng.choice(marks))
            return "context"
        return "data"

    def _text(self):
        texts = {kind: [] for kind in ("/", "either", "*", "keyword", "**")}
        for name, kind, hint, default in self.parts:
            stars = kind if "*" in kind else ""
            texts[kind].append(f"{stars}{name}{hint and ': ' + hint}{default and '=' + default}")
        texts["/"] += ["/"] if texts["/"] else []
        texts["*"] += ["*"] if texts["keyword"] and not texts["*"] else []
        return ", ".join(text for each in texts.values() for text in each)

    def call(self):
        """The text of a call. Each value has the type of the parameter that it is meant for."""
        rng, args, kwargs = self.rng, [], {}
        is_positional = True
        for name, kind, hint, default in self.data_parts:
            values = rng.choices(VALUES[hint], k=rng.choice([1, 2]))
            if rng.random() < (0.4 if default or "*" in kind else 0.05):
                is_positional = False
            elif kind == "*":
                args += values if is_positional else []
            elif kind == "**":
                free = [each.name for each in self.parts if each.kind in ("/", "*", "**")]
                kwargs |= {rng.choice(["other", "self", *free]): each for each in values}
            elif is_positional and (kind == "/" or (kind == "either" and rng.random() < 0.7)):
                args.append(values[0])
            elif kind != "/":
                is_positional, kwargs[name] = False, values[0]
        return ", ".join([*args, *(f"{name}={value}" for name, value in kwargs.items())])

    def direct(self, call):
        arguments = f"CONTEXT, {call}" if self.role == "context" else call
        return called(function_with(self.text), arguments)


@pytest.fixture
def signatures(seed):
    rng = random.Random(seed)
    return [Generated(rng) for _ in range(SIGNATURES)]


@pytest.fixture
def calls(signatures):
    return [(each, call) for each in signatures for call in sorted({each.call() for _ in range(5)})]


@pytest.fixture(scope="module")
def released(released_root):
    """Calls a function of `signature_calls` in the release."""
    command = [sys.executable, "-m", *program(released_root, signature_calls.__name__)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=REPOSITORY, stdin=pipe, stdout=pipe, text=True) as child:

        def ask(function, *arguments):
            print(json.dumps([function.__name__, *arguments]), file=child.stdin, flush=True)
            return json.loads(child.stdout.readline())

        yield ask


def test_a_task_gets_the_arguments_of_a_direct_call(calls):
    seen = Counter()
    for each, call in calls:
        text, expected = sent(each.text, call), each.direct(call)

        seen[expected is None] += 1
        assert (text and run(each.text, text)) == expected, f"def f({each.text}); f({call})"
    assert min(seen[True], seen[False]) > 20


def test_a_worker_of_the_last_release_runs_what_is_submitted_now(calls, released):
    for each, call in calls:
        if (text := sent(each.text, call)) is None:
            continue

        assert released(run, each.text, text) == each.direct(call), f"def f({each.text}); f({call})"


def test_a_task_of_the_last_release_runs_unchanged(calls, released):
    for each, call in calls:
        text, expected = released(sent, each.text, call), each.direct(call)

        assert (text and run(each.text, text)) == expected, f"def f({each.text}); f({call})"
