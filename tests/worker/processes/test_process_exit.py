"""A worker's process ends after the drain, whichever threads its handlers have left."""

from __future__ import annotations

import pytest

from quorate import BlockingClient
from tests.waiting import until

pytestmark = pytest.mark.slow

END_SECONDS = 60

PROGRAM = """
import asyncio, atexit, threading
import aiosqlite
from quorate import task

connections = []
atexit.register(lambda: print("exit function on", threading.current_thread().name))

@task("database")
async def database(context):
    connections.append(await aiosqlite.connect(":memory:"))
    context.progress("begun")
    await asyncio.Event().wait()

@task("to_thread")
async def to_thread(context):
    await asyncio.to_thread(lambda: (context.progress("begun"), threading.Event().wait()))
"""


@pytest.mark.parametrize("type_", [pytest.param("database", marks=pytest.mark.long), "to_thread"])
def test_a_worker_exits_although_a_thread_of_a_handler_never_ends(
    quorate_cluster, command_line, type_
):
    (command_line.directory / "threads.py").write_text(PROGRAM)
    arguments = ("worker", "threads", "--url", quorate_cluster.url, "--drain-seconds", "0")

    with command_line.running(*arguments) as worker, BlockingClient(quorate_cluster.url) as client:
        try:
            handle = client.submit(type_)
            until(lambda: client.task(handle.id)["progress"] == "begun")
            worker.terminate()
            written = worker.communicate(timeout=END_SECONDS)[0]
        finally:
            worker.kill()

    assert worker.returncode == 0
    assert "no longer waiting for these threads" in written
    assert written.count("exit function on MainThread") == 1


DEFAULTS_PROGRAM = """
import atexit
from quorate import task
from quorate.client.defaults import default_settings

print("at import:", *default_settings().urls)
atexit.register(lambda: print("at exit:", *default_settings().urls))

@task("nothing")
def nothing(context): pass
"""


def test_the_default_cluster_is_the_worker_s_from_import_to_exit(quorate_cluster, command_line):
    # An outbox submits its last rows at exit, and would delete what another cluster has taken.
    (command_line.directory / "shop.py").write_text(DEFAULTS_PROGRAM)
    url = quorate_cluster.url

    with command_line.running("worker", "shop", "--url", url) as worker:
        BlockingClient(url).submit("nothing").result(timeout=END_SECONDS)
        worker.terminate()
        written = worker.communicate(timeout=END_SECONDS)[0]

    assert [line for line in written.splitlines() if line.startswith("at ")] == [
        f"at import: {url}",
        f"at exit: {url}",
    ]
