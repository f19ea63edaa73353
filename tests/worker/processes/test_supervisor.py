"""`quorate worker --workers N`."""

import os
import signal
import sys

import pytest

from tests.processes import children_of
from tests.waiting import until
from tests.worker.hosts import END_SECONDS, interrupt_until_ended, until_ended

pytestmark = pytest.mark.long

WRAPPER = """
import signal, subprocess, sys, time
child = subprocess.Popen(sys.argv[1:])
for each in (signal.SIGTERM, signal.SIGINT):
    signal.signal(each, lambda number, _: time.sleep(0.05) or child.send_signal(number))
sys.exit(child.wait())
"""
TWO = ("--workers", "2", "--slots", "1")
SECOND_FAILS = """
if os.environ["QUORATE_WORKER_NUMBER"] == "2":
    os.system("sleep 600 & echo $! > left")
    os._exit(7)
"""
NOTES_SIGNALS = """
import signal
def note(number, _frame, worker=os.environ["QUORATE_WORKER_NUMBER"]):
    Path(f"got-{signal.Signals(number).name}-{worker}").touch()
signal.signal(signal.SIGUSR1, note)
signal.signal(signal.SIGUSR2, note)
"""


def tree_of(pid):
    return [pid, *(each for child in children_of(pid) for each in tree_of(child))]


def until_registered(host, times):
    until(lambda: host.log.count("registered as") >= times)


@pytest.mark.parametrize(
    "stop",
    [
        pytest.param(lambda pid: os.kill(pid, signal.SIGTERM), id="term", marks=pytest.mark.slow),
        pytest.param(lambda pid: os.killpg(pid, signal.SIGINT), id="ctrl-c"),
    ],
)
def test_all_workers_drain_even_if_they_get_the_signal_too(host, stop):
    command = host.start(*TWO, "--name", "packer")
    names = {each["name"] for each in host.workers(2)}
    handles = [host.reading("wait", pipe) for pipe in "ab"]

    with host.open("a"), host.open("b"):
        stop(command.pid)
        until(lambda: host.log.count("waiting up to") == 2)
        for pid in children_of(command.pid):
            os.kill(pid, signal.SIGTERM)

    assert (command.wait(END_SECONDS), names) == (0, {"packer-1", "packer-2"})
    assert [each.status() for each in handles] == ["completed"] * 2
    assert host.client.workers() == []


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_worker_that_dies_is_replaced_and_leaves_no_process(host, number):
    command = host.start("--drain-seconds", "0", QUORATE_WORKER_PROCESSES="2")
    host.workers(2)
    descendant = host.subprocess_of("plain")
    victim = os.getsid(descendant)
    (other,) = set(children_of(command.pid)) - {victim}

    os.kill(victim, number)

    until_ended(victim, descendant)
    until_registered(host, 3)
    assert other in children_of(command.pid)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT], ids=["kill", "second"])
def test_no_process_is_left_after_a_kill_or_a_second_ctrl_c(host, number):
    command = host.start(*TWO, "--drain-seconds", "600")
    host.subprocess_of("plain")
    host.subprocess_of("in_process")
    processes = tree_of(command.pid)

    command.send_signal(number)
    interrupt_until_ended(command.pid)

    until_ended(*processes)


@pytest.mark.slow
def test_it_ends_when_the_cluster_has_drained_all_workers(host):
    command = host.start(*TWO)

    for worker in host.workers(2):
        host.client.drain(worker["id"])

    assert command.wait(END_SECONDS) == 0


@pytest.mark.parametrize("type_", ["freeze", "wait"])
def test_a_frozen_or_blocked_worker_is_replaced(host, type_):
    command = host.start(*TWO, "--restart-when-blocked", "1", "--liveness-file", "liveness")
    host.workers(2)

    host.reading(type_, timeout=2)
    host.open()

    until_registered(host, 3)
    assert (len(children_of(command.pid)), host.is_alive()) == (2, True)


def test_one_frozen_worker_fails_the_liveness_check(host):
    host.start(*TWO, "--liveness-file", "liveness")
    host.workers(2)

    host.reading("freeze", timeout=2)
    host.open()

    until(lambda: not host.is_alive())
    assert host.run("pid") != host.pid_in("frozen")


def test_a_worker_that_cannot_start_ends_the_command_with_its_status(host):
    host.module.write_text(host.module.read_text() + SECOND_FAILS)

    assert host.start(*TWO).wait(END_SECONDS) == 7
    assert "worker 2 could not start" in host.log
    until_ended(host.pid_in("left"))


def test_a_replacement_that_cannot_start_is_tried_again(host):
    host.start(*TWO)
    host.workers(2)
    victim, source = host.run("pid"), host.module.read_text()
    host.module.write_text("def broken(:\n")

    os.kill(victim, signal.SIGKILL)
    until(lambda: "again in 2 s" in host.log)
    host.module.write_text(source)

    until_registered(host, 3)


def test_a_reload_restarts_all_workers(host):
    command = host.start(*TWO, "--reload")
    host.workers(2)

    host.module.write_text(host.module.read_text().replace('"pid"', '"renamed"'))

    until(lambda: all("renamed" in each["types"] for each in host.workers(2)))
    command.terminate()
    assert command.wait(END_SECONDS) == 0


@pytest.mark.parametrize(
    ("options", "numbers"), [((), "1"), (TWO, "12"), (("--reload", *TWO), "12")], ids=str
)
def test_each_worker_has_a_number_and_gets_the_signals_for_users(host, options, numbers):
    host.module.write_text(host.module.read_text() + NOTES_SIGNALS)
    command = host.start(*options)
    host.workers(len(numbers))

    command.send_signal(signal.SIGUSR1)
    command.send_signal(signal.SIGUSR2)

    expected = {f"got-{each}-{number}" for each in ("SIGUSR1", "SIGUSR2") for number in numbers}
    until(lambda: {each.name for each in host.directory.glob("got-*")} == expected)
    assert command.poll() is None


@pytest.mark.parametrize("options", [(), TWO], ids=str)
def test_a_reloading_worker_drains_even_if_it_gets_the_signal_too(host, options):
    command = host.start("--reload", *options)
    handle = host.reading("wait")

    with host.open():
        (child,) = children_of(command.pid)
        os.kill(child, signal.SIGTERM)  # A signal to the group may reach it first.
        until(lambda: "waiting up to" in host.log)
        command.terminate()
        os.kill(child, signal.SIGTERM)

    assert (command.wait(END_SECONDS), handle.status()) == (0, "completed")


def test_a_second_ctrl_c_ends_a_reloading_worker_with_its_subprocesses(host):
    command = host.start("--reload", "--drain-seconds", "600")
    descendants = [host.subprocess_of("plain"), host.subprocess_of("in_process")]
    command.terminate()
    until(lambda: "waiting up to" in host.log)

    interrupt_until_ended(command.pid)

    until_ended(*descendants)


def test_the_variable_of_quorate_up_is_ignored(host):
    command = host.start(QUORATE_WORKERS="2")

    assert host.run("pid") == command.pid


async def test_a_local_cluster_ignores_the_variable_of_this_option(start_cluster, monkeypatch):
    monkeypatch.setenv("QUORATE_WORKER_PROCESSES", "2")

    cluster = await start_cluster(nodes=1, workers=1)

    async with cluster.client("node1") as client:
        assert [each["name"] for each in await client.workers()] == ["worker1"]


@pytest.mark.parametrize("value", ["0", "257", "many"])
def test_a_bad_number_is_refused(command_line, value):
    done = command_line.run("worker", "--workers", value)

    assert done.returncode == 2
    assert "Invalid value for '--workers'" in done.stderr


@pytest.mark.parametrize(
    ("number", "options"),
    [
        pytest.param(signal.SIGTERM, (), marks=pytest.mark.slow),
        (signal.SIGINT, TWO),
    ],
)
def test_a_signal_that_a_wrapper_passes_on_is_one_request(host, number, options):
    """As with `uv run`, the signal to the process group arrives twice."""
    command = host.start(*options, "--drain-seconds", "600", before=(sys.executable, "-c", WRAPPER))
    running = host.reading("wait")

    with host.open():
        os.killpg(command.pid, number)
        until(lambda: "waiting up to" in host.log)
        host.heartbeats(2)
        command.terminate()
        host.heartbeats(1)

    assert command.wait(END_SECONDS) == 0
    assert (running.status(), running.task()["deliveries"]) == ("completed", 1)
