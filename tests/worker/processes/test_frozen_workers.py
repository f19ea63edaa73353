"""A worker whose GIL is held while one of its runs is past its timeout."""

import json
import signal

import pytest

from tests.waiting import until
from tests.worker.hosts import END_SECONDS, until_ended

pytestmark = pytest.mark.long

WATCHED = ("--restart-when-blocked", "1", "--liveness-file", "liveness")
TWO_LEASES = 6  # In heartbeats.
WORKFLOW = """
@task("long_workflow")
def long_workflow(context, pipe):
    import time
    for number in range(13):
        context.step(f"step{number}", time.sleep, 1).result()
    freeze.function(pipe)
"""
BATCH = """
from quorate import batch_task

@batch_task("batch", size=1)
def batch(pipes: list[str]):
    freeze.function(pipes[0])
"""


def test_it_is_logged_and_killed_with_its_descendants(host):
    worker = host.start("--restart-when-blocked", "1", "--name", "packer", QUORATE_LOG="json")
    descendants = [host.subprocess_of("plain"), host.subprocess_of("in_process")]

    handle = host.reading("freeze", timeout=2)
    host.open()

    until_ended(worker.pid, *descendants)
    assert worker.wait() == -signal.SIGKILL
    first, *_, last = map(json.loads, host.log.splitlines())
    assert (last.keys(), last["level"], last["process"]) == (first.keys(), "error", "packer")
    assert f"task {handle.id} of type freeze is past its timeout of 2 s" in last["message"]


@pytest.mark.parametrize("type_", ["freeze", "batch"])
def test_it_fails_the_liveness_check_until_it_responds_again(host, type_):
    host.module.write_text(host.module.read_text() + BATCH)
    worker = host.start(QUORATE_LIVENESS_FILE="liveness")

    host.reading(type_, timeout=2)
    with host.open():
        until(lambda: not host.is_alive())

    until(host.is_alive)
    assert host.run("pid") == worker.pid
    assert host.log.count("the worker is frozen") == 1


def test_it_is_noticed_without_a_cluster_and_its_end_clears_the_check(host):
    worker = host.start(QUORATE_LIVENESS_FILE="liveness")
    host.reading("freeze", timeout=3)
    host.open()

    host.node.stop()
    until(lambda: not host.is_alive())
    worker.kill()

    until(host.is_alive)


def test_a_task_without_a_timeout_may_hold_the_gil(host):
    host.start(*WATCHED)
    host.run("pid", timeout=2)
    host.subprocess_of("plain", timeout=600)

    handle = host.reading("freeze")
    with host.open():
        host.heartbeats_while_frozen(TWO_LEASES)
        assert host.is_alive()

    assert handle.ended(timeout=END_SECONDS)["status"] == "completed"


def test_the_timeout_of_a_workflow_counts_from_its_last_step(host):
    host.module.write_text(host.module.read_text() + WORKFLOW)
    host.start(*WATCHED)

    handle = host.reading("long_workflow", timeout=15)
    with host.open():
        host.heartbeats_while_frozen(TWO_LEASES)

    assert handle.ended(timeout=END_SECONDS)["status"] == "completed"


def test_a_worker_that_responds_is_alive_with_an_overdue_run_and_without_a_cluster(host):
    worker = host.start("--liveness-file", "liveness", "--drain-seconds", "0")
    host.subprocess_of("plain", timeout=2)
    until(lambda: "slots blocked" in host.log)

    host.node.stop()
    worker.terminate()  # It tries to deregister for longer than a lease.

    until(lambda: "deregistration failed" in host.log or not host.is_alive())
    assert "frozen" not in host.log


def test_a_liveness_file_that_cannot_be_created_stops_the_start(command_line):
    done = command_line.run("worker", "--liveness-file", "missing/liveness")

    assert done.returncode == 2
    assert "--liveness-file missing/liveness cannot be used: No such file" in done.stderr
