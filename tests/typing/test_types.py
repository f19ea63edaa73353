"""What type checkers say about users' code and about routes: right ones pass, wrong ones fail."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
ROOT = HERE.parent.parent
# The files with wrong lines, and how many each has at least.
REJECTED = {"rejected.py": 21, "rejected_routes.py": 5, "answers.py": 8}


def marked(file: str) -> set[tuple[int, str]]:
    """The lines that must be rejected, with the codes of mypy's errors."""
    lines = (HERE / file).read_text().splitlines()
    return {
        (number, match[1])
        for number, line in enumerate(lines, start=1)
        if (match := re.search(r"# E: ([a-z-]+)$", line))
    }


@pytest.fixture(scope="module")
def errors() -> dict[str, set[tuple[int, str]]]:
    """The lines and codes of mypy's errors, by file."""
    files = [HERE / name for name in ("accepted.py", *REJECTED)]
    read = subprocess.run(
        [sys.executable, "-m", "mypy", "--no-pretty", *files],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert not read.stderr
    found: dict[str, set[tuple[int, str]]] = {file.name: set() for file in files}
    for line in read.stdout.splitlines():
        if match := re.match(r"(?:.*/)?(\w+\.py):(\d+): error: .*\[([a-z-]+)\]$", line):
            found[match[1]].add((int(match[2]), match[3]))
    return found


def test_right_calls_pass_with_the_types_of_their_results(
    errors: dict[str, set[tuple[int, str]]],
) -> None:
    assert errors["accepted.py"] == set()


@pytest.mark.parametrize(("file", "count_min"), REJECTED.items())
def test_wrong_calls_are_refused_each_in_its_place(
    errors: dict[str, set[tuple[int, str]]], file: str, count_min: int
) -> None:
    expected = marked(file)

    assert len(expected) >= count_min
    assert errors[file] == expected


@pytest.mark.long
@pytest.mark.parametrize("file", ["answers.py", "untyped.py"])
def test_pyright_rejects_the_marked_lines(file: str) -> None:
    pytest.importorskip("pyright", reason="`make test-long` installs pyright")
    options = ["--outputjson", "--pythonpath", sys.executable, HERE / file]

    read = subprocess.run(
        [sys.executable, "-m", "pyright", *options], cwd=ROOT, capture_output=True, check=False
    )

    found = json.loads(read.stdout)["generalDiagnostics"]
    lines = {each["range"]["start"]["line"] + 1 for each in found}
    assert lines == {line for line, _code in marked(file)}, found
