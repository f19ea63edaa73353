"""`quorate lab`, as a user runs it: one terminal with the lab, another one for the commands."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from subprocess import CompletedProcess
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from quorate.chaos.lab.undo_journal import STATE_VARIABLE
from quorate.runtime.child_process import PARENT_VARIABLE
from tests.command_server import CommandServer
from tests.conftest import CommandLine
from tests.ports import next_base

pytestmark = pytest.mark.faults

EVERYONE = "node1, node2, node3, worker1"


class Lab:
    """The running lab, and the commands that a user enters in a second terminal."""

    def __init__(self, command_line: CommandLine, state: str, output: Iterator[str]) -> None:
        self._command_line = command_line
        self._state = state
        self._output = output

    def run(self, *arguments: str) -> CompletedProcess[str]:
        """Run `quorate lab` with these arguments."""
        return self._command_line.run("lab", *arguments, **{STATE_VARIABLE: self._state})

    def order(self, *arguments: str) -> str:
        """Run a command that must succeed, and return what it printed."""
        done = self.run(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def rows(self) -> dict[str, dict[str, Any]]:
        """What `quorate lab status` shows, by name."""
        lines = self.order("status", "--json").splitlines()
        return {row["name"]: row for row in map(json.loads, lines)}

    def leader(self) -> str:
        """The node that leads."""
        return next(name for name, row in self.rows().items() if "leads" in row.get("view", ""))

    def wait_for(self, is_it: Callable[[str], bool]) -> str:
        """Read the output of `quorate lab up` up to the first line for which *is_it* is true."""
        return next(line for line in self._output if is_it(line))


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, command_server: CommandServer) -> Iterator[Lab]:
    """One lab for all tests of this module. Each test undoes its faults."""
    command_line = CommandLine(tmp_path_factory.mktemp("lab"), command_server)
    with TemporaryDirectory() as state:  # A socket's path must be short.
        variables = {PARENT_VARIABLE: str(os.getpid()), STATE_VARIABLE: state}
        options = ("--workers", "1", "--port", str(next_base()))
        with command_line.running("lab", "up", *options, **variables) as process:
            assert process.stdout is not None
            running = Lab(command_line, state, iter(process.stdout))
            running.wait_for(lambda line: "Ctrl-C stops the lab" in line)
            yield running
            assert "its data was deleted" in running.order("down")
            assert process.wait(timeout=60) == 0


def test_when_the_leader_is_killed_another_node_leads(lab: Lab) -> None:
    leader = lab.leader()

    assert lab.order("kill", leader) == f"{leader} was killed (SIGKILL)\n"
    successor = lab.wait_for(lambda line: " leads term " in line and leader not in line).split()[1]

    rows = lab.rows()
    assert rows[leader]["state"] == "killed"
    assert rows[successor]["state"] == "running"
    assert f"{leader} was started\n" in lab.order("heal")


def test_a_leader_that_is_cut_off_steps_down_until_the_network_is_healed(lab: Lab) -> None:
    leader = lab.leader()

    assert "the network is partitioned" in lab.order("partition", leader)
    lab.wait_for(lambda line: f"{leader} no longer leads" in line)

    assert lab.rows()[leader]["state"] == "cut off"
    assert lab.order("heal") == "the network works again\n"
    lab.wait_for(lambda line: f"{leader} follows " in line)


def test_a_frozen_worker_continues_when_the_lab_is_healed(lab: Lab) -> None:
    lab.order("freeze", "worker1")
    assert lab.rows()["worker1"]["state"] == "frozen"

    assert lab.order("heal") == "worker1 continues\n"
    assert lab.rows()["worker1"]["state"] == "running"


@pytest.mark.parametrize("order", ["kill", "stop", "restart", "freeze"])
def test_an_unknown_name_is_refused_with_the_valid_ones(lab: Lab, order: str) -> None:
    refused = lab.run(order, "node2", "node9")

    assert refused.returncode == 2
    assert refused.stderr == f"quorate: unknown name: node9; choose from {EVERYONE}\n"
    assert lab.rows()["node2"]["state"] == "running"


def test_only_some_of_the_nodes_can_be_cut_off(lab: Lab) -> None:
    workers = lab.run("partition", "worker1")
    everyone = lab.run("partition", "node1", "node2", "node3")

    assert "choose from node1, node2, node3\n" in workers.stderr
    assert "a partition needs two sides" in everyone.stderr


def test_there_is_one_lab_at_a_time(lab: Lab) -> None:
    second = lab.run("up")

    assert second.returncode == 2
    assert "a lab is already running" in second.stderr


def test_without_a_lab_the_commands_say_how_to_start_one(command_line: CommandLine) -> None:
    with TemporaryDirectory() as state:
        refused = command_line.run("lab", "kill", "node1", **{STATE_VARIABLE: state})

    assert refused.returncode == 1
    assert "`quorate lab up`" in refused.stderr


def test_too_long_a_path_for_the_socket_is_refused(
    command_line: CommandLine, tmp_path: Path
) -> None:
    refused = command_line.run("lab", "up", **{STATE_VARIABLE: str(tmp_path / ("x" * 100))})

    assert refused.returncode == 2
    assert f"set {STATE_VARIABLE} to a shorter one" in refused.stderr
