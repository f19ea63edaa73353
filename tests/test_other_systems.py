"""What Linux can check of Windows: the imports of a client, and the line ends of a clone."""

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


@pytest.mark.scan
def test_git_for_windows_keeps_the_line_ends_of_scripts(tmp_path):
    names = ["Makefile", "scripts/install-programs", ".ci/run"]
    checkout = [
        "git",
        "-c",
        "core.autocrlf=true",
        "checkout-index",
        f"--prefix={tmp_path}/",
        *names,
    ]

    subprocess.run(checkout, cwd=Path(__file__).parents[1], check=True)

    assert [name for name in names if b"\r" in (tmp_path / name).read_bytes()] == []
