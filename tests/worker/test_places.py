"""The list of problems has the line at which a real handler hangs, and the log that of a crash."""

import asyncio
import subprocess
import sys
import threading

import pytest

from quorate import BlockingClient, Context, task
from quorate.worker.runs.places import place_of
from tests.waiting import until

pytestmark = pytest.mark.slow


def fetch(answered):
    answered.wait()


PLACE = f"test_places.py:{fetch.__code__.co_firstlineno + 1} in fetch"


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


async def test_an_async_handler_stands_at_its_innermost_await():
    async def query():
        await asyncio.Event().wait()

    async def handler():
        await query()

    running = asyncio.create_task(handler())
    await asyncio.sleep(0)
    place = place_of([None, running])
    running.cancel()

    assert place == f"test_places.py:{query.__code__.co_firstlineno + 1} in query"


@pytest.mark.long
@pytest.mark.parametrize("in_step", [False, True])
def test_a_silent_database_is_one_problem_with_its_line(quorate_cluster, client, in_step):
    answered, has_begun = threading.Event(), threading.Event()

    @task("sync", timeout=1)
    def plain() -> None:
        has_begun.set()
        fetch(answered)

    @task("sync", timeout=1)
    async def workflow(context: Context) -> None:
        await context.step("fetch", lambda: has_begun.set() or fetch(answered))

    def texts():
        return [f"{each['kind']}: {each['subject']}" for each in client.problems()["problems"]]

    handler = workflow if in_step else plain
    quorate_cluster.serve(handler)
    try:
        handler.submit()
        until(has_begun.is_set)
        until(lambda: any(PLACE in text for text in texts()), timeout_seconds=25)
        (text,) = texts()
    finally:
        answered.set()

    assert text.startswith("blocked_slots: sync on the worker ")


@pytest.mark.skipif(sys.platform == "win32", reason="ctypes catches the fault there")
@pytest.mark.parametrize("process", [False, True])
def test_a_segmentation_fault_logs_its_line(quorate_cluster, client, tmp_path, process):
    (tmp_path / "crashing.py").write_text(
        "import ctypes, quorate\n"
        f"@quorate.task('crash', process={process}, max_attempts=1)\n"
        "def crash() -> None:\n"
        "    ctypes.string_at(0)\n"
    )
    client.submit("crash")
    command = [sys.executable, "-m", "quorate", "worker", "crashing", "--url", quorate_cluster.url]

    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as worker:
        try:
            line = next((line for line in worker.stderr if "crashing.py" in line), "")
        finally:
            worker.terminate()

    assert line.strip().endswith("line 4 in crash")
