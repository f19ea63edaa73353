"""What mypy says about users' code and about routes: right ones pass, wrong ones fail."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
ROOT = HERE.parent.parent


@pytest.fixture(scope="module")
def errors() -> dict[str, set[tuple[int, str]]]:
    """The lines and codes of mypy's errors, by file."""
    files = [HERE / "accepted.py", HERE / "rejected.py", HERE / "rejected_routes.py"]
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


@pytest.mark.parametrize(("file", "count_min"), [("rejected.py", 21), ("rejected_routes.py", 5)])
def test_wrong_calls_are_refused_each_in_its_place(
    errors: dict[str, set[tuple[int, str]]], file: str, count_min: int
) -> None:
    lines = (HERE / file).read_text().splitlines()
    expected = {
        (number, match[1])
        for number, line in enumerate(lines, start=1)
        if (match := re.search(r"# E: ([a-z-]+)$", line))
    }

    assert len(expected) >= count_min
    assert errors[file] == expected
