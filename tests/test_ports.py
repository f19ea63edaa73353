"""Test processes that run at the same time get different ports."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
def test_a_range_of_ports_is_claimed_only_once(free_port):
    program = f"from tests.ports import claim_range as c; print(c({free_port}), c({free_port}))"

    said = subprocess.check_output([sys.executable, "-c", program], cwd=Path(__file__).parents[1])

    assert said.split() == [b"0", b"1"]
