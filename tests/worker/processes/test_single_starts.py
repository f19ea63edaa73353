"""A task with `max_attempts=1` sends its mail once, however its worker ends."""

import signal
import threading

import pytest

from quorate import BlockingClient, Context, TaskFailed, task
from tests.waiting import until
from tests.worker.hosts import END_SECONDS

HANDLERS = """

import time
from quorate import batch_task

def send(name):
    with Path("mails").open("a") as mails:
        mails.write(name + "\\n")

@task("thread", max_attempts=1)
def thread():
    send("thread")
    time.sleep(600)

@task("loop", max_attempts=1)
async def loop():
    send("loop")
    await asyncio.sleep(600)

@task("process", max_attempts=1, process=True)
def process():
    send("process")
    time.sleep(600)

@batch_task("batch", size=2, max_attempts=1)
async def batch(items: list[int]) -> list[int]:
    send("batch")
    await asyncio.sleep(600)
"""
SCRIPT = "script=sh -c 'echo script >> mails; sleep 600'"
TYPES = ["batch", "loop", "process", "script", "thread"]


@pytest.mark.parametrize(
    "number",
    [
        pytest.param(signal.SIGTERM, marks=pytest.mark.slow),
        pytest.param(signal.SIGKILL, marks=pytest.mark.long),
    ],
)
def test_a_task_that_is_cut_off_is_a_dead_letter_and_does_not_start_again(host, number):
    host.module.write_text(host.module.read_text() + HANDLERS)
    options = ("--slots=5", "--drain-seconds=0", "--exec", SCRIPT)
    worker, mails = host.start(*options), host.directory / "mails"
    host.workers(1)
    mails.touch()
    handles = [host.client.submit(type_) for type_ in ("loop", "process", "thread")]
    handles += [host.client.submit(type_, 1, max_attempts=1) for type_ in ("batch", "script")]
    until(lambda: sorted(mails.read_text().split()) == TYPES)
    host.start(*options)

    worker.send_signal(number)

    errors = [handle.ended(timeout=END_SECONDS)["error"] for handle in handles]
    assert all(error.startswith("the task was cut off after its start") for error in errors)
    assert host.run("pid") != worker.pid
    assert sorted(mails.read_text().split()) == TYPES


@pytest.mark.slow
def test_no_late_result_hides_output_that_is_missing(quorate_cluster):
    started, may_end = threading.Semaphore(0), threading.Event()

    @task("report", max_attempts=1)
    def report(context: Context, emits: bool):
        started.release()
        may_end.wait(END_SECONDS)
        if emits:
            context.emit("late")

    quorate_cluster.serve(report)
    emitting, silent = report.submit(emits=True), report.submit(emits=False)
    assert started.acquire(timeout=END_SECONDS)
    assert started.acquire(timeout=END_SECONDS)
    with BlockingClient() as client:
        client.call("leave", {"id": silent.task()["worker_id"]})

    may_end.set()

    until(lambda: silent.status() == "completed")
    with pytest.raises(TaskFailed, match=emitting.id):
        quorate_cluster.run_until_idle()
