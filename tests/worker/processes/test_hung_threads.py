"""A worker command restarts to end a thread that goes on long after its timeout."""

import pytest

from tests.waiting import until
from tests.worker.hosts import END_SECONDS

pytestmark = pytest.mark.integration

HANDLERS = """
import os, threading
from quorate.worker.runs import hung_runs

hung_runs.HUNG_SECONDS = 2

def hang_once(context):
    if context.attempt == 1:
        threading.Event().wait()
    return [thread.name for thread in threading.enumerate() if "hang" in thread.name]

@task("hang", timeout=0.5, backoff={"initial": 0.01})
def hang(context):
    return hang_once(context)

@task("hang_in_step", backoff={"initial": 0.01})
def hang_in_step(context):
    return context.step("call", hang_once, context).using(timeout=0.5).result()

@task("read")
def read(pipe):
    return open(pipe).read()
"""


@pytest.fixture
def host(host):
    host.module.write_text(host.module.read_text() + HANDLERS)
    return host


@pytest.mark.parametrize(
    ("type_", "options"),
    [("hang", ()), ("hang", ("--slots=1",)), ("hang", ("--workers=2",)), ("hang_in_step", ())],
)
def test_the_retry_runs_after_the_restart(host, type_, options):
    worker = host.start(*options)
    host.workers(2 if "--workers=2" in options else 1)  # The task gets the options of its type.

    threads = host.run(type_)

    assert (len(threads), worker.poll()) == (1, None)
    assert host.log.count("the worker restarts, to end the handlers that hang") == 1


def test_the_restart_waits_for_a_run_that_a_drain_would_cut(host):
    host.start("--drain-seconds=1")
    long = host.reading("read")

    with host.open():
        hung = host.client.submit("hang")
        until(lambda: "still runs 2 s after its timeout" in host.log)
        seen = {host.workers(1)[0]["last_heartbeat"]}
        until(lambda: seen.add(host.workers(1)[0]["last_heartbeat"]) or len(seen) > 2)
        before = hung.task()

    assert (before["status"], before["deliveries"]) == ("processing", 1)
    assert hung.ended(END_SECONDS)["status"] == "completed"
    assert (long.status(), long.task()["deliveries"]) == ("completed", 1)
