"""A command that is the first process of a container, which has no init."""

import os
import signal
import sys
from pathlib import Path

import pytest

from tests.processes import children_of
from tests.waiting import until
from tests.worker.hosts import END_SECONDS, WRAPPERS, interrupt_until_ended

pytestmark = pytest.mark.long

WAITS_AT_IMPORT = "\nPath('pipe').read_text()\n"


@pytest.mark.parametrize("workers", [pytest.param("1", marks=pytest.mark.slow), "2"])
def test_sigterm_during_the_imports_ends_it_without_a_task(host, workers):
    host.module.write_text(host.module.read_text() + WAITS_AT_IMPORT)
    os.mkfifo(host.directory / "pipe")
    handle = host.client.submit("pid")
    container, first = host.start_in_container("--workers", workers)
    host.open()

    os.kill(first, signal.SIGTERM)

    container.wait(END_SECONDS)
    assert handle.task()["deliveries"] == 0


@pytest.mark.parametrize("options", [(), ("--workers", "2"), ("--reload",)], ids=str)
def test_background_commands_leave_no_zombie(host, options):
    _, first = host.start_in_container(*options)
    host.workers(2 if "--workers" in options else 1)
    before = children_of(first)

    status = host.run("orphans", 20)

    assert status == 3
    until(lambda: children_of(first) == before)


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_under_a_wrapper_it_runs_tasks_in_the_wrappers_process_and_drains(host, wrapper):
    module = host.wrap(wrapper, "-m", "quorate", "worker", "unruly", "--url", host.url)
    container, first = host.start_in_container()
    assert host.run("pid_if_imported", module) == 1
    handle = host.reading("wait")

    with host.open():
        os.kill(first, signal.SIGTERM)
        until(lambda: "waiting up to" in host.log)

    assert (container.wait(END_SECONDS), handle.status()) == (0, "completed")


@pytest.mark.parametrize(
    ("variables", "has_init"),
    [
        ({}, True),
        ({"QUORATE_NO_INIT": "0"}, True),
        ({"QUORATE_NO_INIT": "1"}, False),
        pytest.param({"PYTHONPATH": "instrumentation"}, False, marks=pytest.mark.slow),
    ],
    ids=str,
)
def test_only_the_plain_command_gets_the_init(host, variables, has_init):
    (host.directory / "instrumentation").mkdir()
    (host.directory / "instrumentation" / "sitecustomize.py").touch()
    host.command = (Path(sys.executable).with_name("quorate"), "worker", "unruly")

    host.start_in_container("--url", host.url, **variables)

    assert (host.run("pid") != 1) == has_init


def test_without_the_init_sigterm_still_ends_it_during_the_imports(host):
    host.module.write_text(host.module.read_text() + WAITS_AT_IMPORT)
    os.mkfifo(host.directory / "pipe")
    container, first = host.start_in_container(QUORATE_NO_INIT="1")
    host.open()

    os.kill(first, signal.SIGTERM)

    assert container.wait(END_SECONDS) == 128 + signal.SIGTERM


def test_it_drains_at_a_signal_to_its_group(host):
    container, first = host.start_in_container()
    handle = host.reading("wait")

    with host.open():
        os.killpg(first, signal.SIGINT)
        until(lambda: "waiting up to" in host.log)

    assert (container.wait(END_SECONDS), handle.status()) == (0, "completed")


@pytest.mark.parametrize("no_init", ["", "1"])
def test_a_second_ctrl_c_ends_it_with_the_status_of_that_signal(host, no_init):
    container, first = host.start_in_container("--drain-seconds", "600", QUORATE_NO_INIT=no_init)
    host.reading("wait")
    host.open()
    os.kill(first, signal.SIGTERM)
    until(lambda: "waiting up to" in host.log)

    interrupt_until_ended(first)

    assert container.wait(END_SECONDS) == 128 + signal.SIGINT


@pytest.mark.parametrize("no_init", ["", "1"])
def test_a_frozen_worker_restarts_inside_the_container(host, no_init):
    options = ("--restart-when-blocked", "1", "--name", "packer")
    _, first = host.start_in_container(*options, QUORATE_NO_INIT=no_init)

    host.reading("freeze", timeout=2)
    host.open()

    until(lambda: host.log.count("registered as") == 2)
    until(lambda: len(children_of(first)) == 1)  # No zombie stays.
    assert {each["name"] for each in host.client.workers()} == {"packer"}


def test_sigterm_ends_a_node_that_is_still_importing(host, command_line):
    (libraries := host.directory / "libraries").mkdir()
    (libraries / "click.py").write_text("open('pipe').read()\n")
    os.mkfifo(host.directory / "pipe")
    host.command = command_line.command("node")
    container, first = host.start_in_container(PYTHONPATH=str(libraries))
    host.open()

    os.kill(first, signal.SIGTERM)

    assert container.wait(END_SECONDS) == 128 + signal.SIGTERM
