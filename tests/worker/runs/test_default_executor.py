"""Runs that use `asyncio.to_thread` do not wait for each other."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import uvloop

from quorate import Client, task
from tests.worker.working import working

WAIT = 30
pytestmark = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


async def threads_of_a_backlog(url, count, work):
    @task("pooled", max_attempts=1)
    async def pooled() -> int:
        await asyncio.to_thread(work)
        return await asyncio.to_thread(threading.get_native_id)

    async with Client() as client, working(url, pooled):
        return set(await asyncio.gather(*await client.submit_many([pooled.submission()] * count)))


def test_each_slot_has_a_thread(quorate_cluster, run):
    all_at_once = threading.Barrier(104, timeout=WAIT)

    run(threads_of_a_backlog(quorate_cluster.url, 104, all_at_once.wait))

    assert not all_at_once.broken


def test_the_pool_of_a_program_keeps_its_size(quorate_cluster, run):
    async def program():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        return await threads_of_a_backlog(quorate_cluster.url, 104, lambda: sum(range(10_000)))

    assert len(run(program())) == 1
