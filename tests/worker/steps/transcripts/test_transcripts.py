"""In each released version of replays, the engine does exactly what that of 0.5.0 did."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.upgrade.released import REPOSITORY

RECORDED = Path(__file__).with_name("recorded.txt")


@pytest.mark.skipif(sys.version_info >= (3, 12), reason="its asyncio takes other turns than 3.11")
@pytest.mark.parametrize(
    ("first", "last"),
    [pytest.param(1, 40, marks=pytest.mark.slow), pytest.param(41, 300, marks=pytest.mark.search)],
)
def test_generated_workflows_start_and_save_what_they_did_in_the_release(first, last):
    command = ["-m", "tests.worker.steps.transcripts", "--seeds", str(first), str(last)]

    printed = subprocess.check_output([sys.executable, *command], cwd=REPOSITORY, text=True)

    assert printed.splitlines() == RECORDED.read_text().splitlines()[first - 1 : last]
