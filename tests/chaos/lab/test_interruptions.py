"""Ctrl-C keeps what an experiment or a soak has recorded."""

import os
import signal
import subprocess

import pytest

from tests.ports import next_base

pytestmark = pytest.mark.long


@pytest.mark.parametrize("command", ["run kill-the-leader", "soak --minutes 2 --seed 1"])
def test_ctrl_c_during_a_fault_leaves_an_inconclusive_report(command_line, command):
    options = ("--http-port", str(next_base()), "--report", "report.html")
    with subprocess.Popen(
        command_line.command("chaos", *command.split(), *options),
        cwd=command_line.directory,
        env=command_line.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        next(line for line in process.stdout if "fault begins" in line)
        os.killpg(process.pid, signal.SIGINT)  # As a terminal does.
        said = process.stdout.read()

    assert process.returncode == 130
    assert "Warning" not in said
    assert "INCONCLUSIVE: The run was interrupted" in said
    assert "fault begins" in (command_line.directory / "report.html").read_text()
