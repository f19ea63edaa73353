"""A program that only submits tasks needs nothing that only POSIX systems have."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from quorate import task
from quorate.testing.cluster import MemoryCluster


@task("echo")
def echo(text: str) -> str:
    return text


@pytest.mark.slow
def test_a_program_submits_without_posix_modules_and_functions():
    program = Path(__file__).with_name("submit_without_posix.py")

    with MemoryCluster() as cluster:
        cluster.serve(echo)
        # With -P, the folders of the tests do not hide the libraries of the same names.
        command = [sys.executable, "-P", program, cluster.url]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    assert done.stdout == "(datetime.date(2030, 1, 31), '2030-02-01')", done.stderr
