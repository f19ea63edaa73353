"""Generated signatures and calls. The judges are a direct call, and the code of releases."""

from __future__ import annotations

import json
import random
import subprocess
import sys
import warnings
from collections import Counter
from typing import NamedTuple

import pytest

from tests.upgrade import signature_calls
from tests.upgrade.conftest import with_releases
from tests.upgrade.released import REPOSITORY, program
from tests.upgrade.signature_calls import called, function_with, handler_with, run, sent

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.*gets the context, but")]

SIGNATURES = 600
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
WITHOUT_OBJECTS = ("int", "str | None", "list[int]", "date")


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
            marks = [{"name": "context"}, {"name": "ctx"}, {"name": "_a"}, {"hint": "Context"}]
            self.parts[0] = first._replace(**self.rng.choice(marks))
            return "context"
        is_new = any(each.kind in ("/", "*", "**") for each in self.parts[1:])
        if is_new or first.hint not in ("", "Any", "'MailContext'"):
            return "data"
        return "open" if first.default in ("", "None") else "corrected"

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
        for name, kind, hint, default in self.data_parts[
            self.role == "open" and rng.randrange(2) :
        ]:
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

    def data(self):
        """Data as it may come over HTTP."""
        values = [None, 7, "2030-01-31", [1, 2], {}, {"a": 1}, {"z": 1}]
        names = [each.name for each in self.parts if self.rng.random() < 0.7]
        members = {name: self.rng.choice(values) for name in names}
        return self.rng.choice([members, members, members | {"x": 1}, self.rng.choice(values)])

    def is_mistyped(self, arguments):
        """Whether the context has pushed a value to a parameter of another type."""
        return self.role == "open" and any(
            arguments[name].removeprefix("datetime.") not in [*VALUES[hint], default]
            for name, _, hint, default in self.parts[1:]
        )

    def direct(self, call):
        """The results of those readings that fit the call. The first one holds."""
        function, results = function_with(self.text), []
        if self.role in ("context", "open"):
            results.append(called(function, f"CONTEXT, {call}"))
        if self.role == "open" and [each.kind for each in self.parts[1:]] == ["keyword"]:
            # A handler's only argument has always been taken by position too.
            results.append(
                called(function, f"CONTEXT, **dict([('b', *[{call}])])")
                if call and "=" not in call
                else None
            )
        if self.role != "context":
            results.append(called(function, call))
        return [each for each in results if each is not None]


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


def test_a_task_gets_the_arguments_of_a_direct_call_or_its_caller_is_warned(calls):
    seen = Counter()
    for each, call in calls:
        handler_with.cache_clear()  # A handler warns only once.
        with warnings.catch_warnings(record=True) as warned:
            warnings.simplefilter("always")
            text = sent(each.text, call)

        expected, case = each.direct(call), f"def f({each.text}); f({call})"
        seen[len(expected)] += 1
        is_warned = any("may be meant for data" in str(one.message) for one in warned)
        gets_context = each.role == "open" and bool(expected) and expected[0]["a"] == "context"
        is_surprise = gets_context and "Context" not in each.parts[0].hint
        assert is_warned == (len(expected) == 2 or is_surprise), case
        if not (expected and each.is_mistyped(expected[0])):  # For those, 0.5.0 is the judge.
            assert ([run(each.text, text)] if text else []) == expected[:1], case
    assert min(seen[0], seen[1], seen[2]) > 20


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_what_the_last_release_submitted_is_sent_and_run_unchanged(calls, released):
    for each, call in calls:
        if (text := released(sent, each.text, call)) is not None:
            now = sent(each.text, call), run(each.text, text)

            assert now == (text, released(run, each.text, text)), f"def f({each.text}); f({call})"


@pytest.mark.filterwarnings("ignore::UserWarning")
@with_releases("0.5.0")
def test_what_0_5_0_submitted_is_sent_and_run_unchanged(calls, released):
    for each, call in calls:
        if (text := released(sent, each.text, call)) is None:
            continue
        expected, case = released(run, each.text, text), f"def f({each.text}); f({call})"

        if each.role == "corrected" and expected:  # It keeps its default, and gets no context.
            expected["a"] = each.parts[0].default
        if each.role != "corrected" or called(lambda *args, **_: not args, call):
            assert sent(each.text, call) == text, case
        assert run(each.text, text) == expected, case


def correction_for(each, data):
    """Which deliberate correction lets *data* from HTTP give another call than in 0.5.0."""
    names = set(data) if isinstance(data, dict) else set()
    required = {part.name for part in each.parts if not part.default}
    if each.role == "corrected":
        return "a default other than None means data"
    if each.role == "open" and {"a", *required} <= names <= {part.name for part in each.parts}:
        return "an object names the first parameter, and fits the whole signature"
    parameters = each.parts[each.role != "data" :]
    are_optional = parameters and all(part.default for part in parameters)
    if data in ({}, []) and are_optional and parameters[0].hint in WITHOUT_OBJECTS:
        return "empty data leaves the defaults in place"
    match parameters:
        case [only] if names == {only.name} and only.hint in WITHOUT_OBJECTS:
            return "the only member names the only parameter, which admits no object"
        case [only] if names == {only.name} and "Filter" in only.hint:
            return "the only member names the only parameter, whose record would drop it"
    return None


@with_releases("0.5.0")
def test_data_from_http_gives_the_call_of_0_5_0_but_for_five_corrections(signatures, released):
    corrections = set()
    for each in signatures * 5:
        text = json.dumps([data := each.data(), None])

        if released(run, each.text, text) not in (run(each.text, text), None):
            corrections.add(correction_for(each, data))
            assert None not in corrections, f"def f({each.text}); {data}"
    assert len(corrections) == 5
