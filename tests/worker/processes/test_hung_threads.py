"""A worker command restarts to end a thread that goes on long after its timeout."""

import pytest

from tests.waiting import until
from tests.worker.hosts import END_SECONDS

pytestmark = pytest.mark.long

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
    assert host.log.count("restarts when its other runs have ended") == 1


@pytest.mark.parametrize("type_", ["hang", "hang_in_step"])
def test_a_busy_worker_takes_no_more_tasks_and_cuts_off_no_run(host, type_):
    host.start("--drain-seconds=0")
    long = host.reading("read")

    with host.open():
        hung = host.client.submit(type_)
        until(lambda: host.client.workers()[0]["status"] == "draining")
        later = host.client.submit("pid")
        host.heartbeats(3)
        before = [(each.status(), each.task()["deliveries"]) for each in (hung, later)]
        problems = {each["kind"]: each for each in host.client.problems()["problems"]}

    assert before == [("processing", 1), ("pending", 0)]
    assert f"; the drain waits for {long.id} of read" in problems["blocked_slots"]["subject"]
    assert [each.ended(END_SECONDS)["status"] for each in (hung, later)] == ["completed"] * 2
    assert (long.status(), long.task()["deliveries"]) == ("completed", 1)


def test_a_stop_does_not_wait_for_the_restart(host):
    worker = host.start("--drain-seconds=0")
    long = host.reading("read", max_attempts=2)
    host.open()
    host.client.submit("hang")
    until(lambda: "restarts when" in host.log)

    worker.terminate()

    assert (worker.wait(END_SECONDS), long.status()) == (0, "pending")
