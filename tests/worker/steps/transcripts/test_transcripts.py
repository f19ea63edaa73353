"""In each released version of replays, the engine does exactly what that of the releases did."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.upgrade.released import LAST, REPOSITORY, NotInHistory, unpack

RECORDED = Path(__file__).with_name("recorded.txt")


def digests(first, last, *options):
    command = ["-m", "tests.worker.steps.transcripts", "--seeds", str(first), str(last), *options]
    printed = subprocess.check_output([sys.executable, *command], cwd=REPOSITORY, text=True)
    return printed.splitlines()


def released_digests(first, last, directory):
    try:
        unpack(LAST, directory, ("pyproject.toml",))
    except NotInHistory as error:
        pytest.skip(str(error))
    return digests(first, last, "--released")


@pytest.mark.parametrize(
    ("first", "last"),
    [
        pytest.param(1, 20, marks=pytest.mark.slow),
        pytest.param(21, 300, marks=pytest.mark.long),
    ],
)
def test_generated_workflows_start_and_save_what_they_did_in_the_release(first, last, tmp_path):
    """The recording is from Python 3.11. Later ones have another `wait_for` and `TaskGroup`.

    So there, the last release runs the same programs on the same Python.
    """
    recorded = RECORDED.read_text().splitlines()[first - 1 : last]
    expected = recorded if sys.version_info < (3, 12) else released_digests(first, last, tmp_path)

    assert digests(first, last) == expected
    # A player that is broken on this Python would give both sides the same useless transcripts.
    assert len({*expected} & {*recorded}) > len(recorded) / 2
