"""One client serves many event loops, threads and forks, and need not be closed."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate import BlockingClient, Client

pytestmark = pytest.mark.usefixtures("quorate_cluster")


def test_running_loops_share_one_client():
    client, together = Client(), threading.Barrier(4, timeout=60)

    async def submit(number):
        handle = await client.submit("echo", number)
        together.wait()
        return (await handle.task())["data"]

    with ThreadPoolExecutor(4) as threads:
        found = list(threads.map(lambda number: asyncio.run(submit(number)), range(4)))

    assert found == [0, 1, 2, 3]


async def test_closing_on_one_loop_lets_the_call_of_another_finish():
    client = Client(patience_seconds=0)
    handle = await client.submit("echo")
    waiting = asyncio.create_task(client.task(handle.id, wait=60))
    await client.health()

    await asyncio.to_thread(asyncio.run, client.close())
    await handle.cancel()

    assert (await waiting)["status"] == "cancelled"
    await client.close()


async def test_a_forgotten_client_closes_its_connection():
    before = asyncio.all_tasks()
    await Client().health()

    _ended, running = await asyncio.wait(asyncio.all_tasks() - before, timeout=30)

    assert not running


@pytest.mark.slow
def test_loops_that_were_closed_abruptly_leave_no_sockets_and_no_warnings(caplog):
    client = Client()

    for _ in range(3):
        loop = asyncio.new_event_loop()
        loop.run_until_complete(client.health())
        loop.close()
    asyncio.run(client.health())
    gc.collect()  # An open socket would raise ResourceWarning here.

    assert [record.message for record in caplog.records if record.name == "asyncio"] == []


async def test_a_blocking_call_on_a_running_loop_warns_once_and_names_the_caller():
    with BlockingClient() as client, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")

        client.submit("echo").status()

    assert [(each.category, each.filename) for each in caught] == [(RuntimeWarning, __file__)]


NEVER_CLOSES = """
import asyncio, atexit, os, sys, threading
atexit.register(lambda: print(blocking_client.submit("echo").status()))
from quorate import Client
from quorate.client.default_client import blocking_client, client

async def forgets():
    await Client().health()

stopped, closed, running = (asyncio.new_event_loop() for _ in range(3))
asyncio.run(client.health())
asyncio.run(forgets())
threading.Thread(target=running.run_forever, daemon=True).start()
asyncio.run_coroutine_threadsafe(client.health(), running).result()
closed.run_until_complete(forgets())
closed.close()
stopped.run_until_complete(client.health())
blocking_client.health()
if os.fork() == 0:
    asyncio.run(client.health())
    blocking_client.health()
    sys.exit()
assert os.wait()[1] == 0
stopped.run_until_complete(client.call("cluster", patience_seconds=0))
"""


@pytest.mark.slow
def test_a_program_that_forks_and_closes_nothing_exits_quietly(quorate_cluster):
    done = subprocess.run(
        [sys.executable, "-P", "-W", "ignore:This process", "-c", NEVER_CLOSES],
        env=os.environ | {"QUORATE_URL": quorate_cluster.url},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert (done.returncode, done.stdout, done.stderr) == (0, "pending\npending\n", "")
