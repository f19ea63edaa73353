"""Without `slots`, async handlers get 100 slots more, and all others keep their 4."""

import asyncio
import threading
import time
from collections import Counter

import pytest

from quorate import Client, WorkerSettings, batch_task, task, webhook
from quorate.worker.processes.programs import Program
from quorate.worker.session import session
from quorate.worker.settings import describe
from tests.waiting import wait_until
from tests.worker import process_handlers
from tests.worker.working import working


async def test_a_hundred_async_tasks_run_beside_four_plain_ones(quorate_cluster):
    running, may_end, plain_may_end = Counter(), asyncio.Event(), threading.Event()

    @task("waits")
    async def waits() -> None:
        running["async"] += 1
        await may_end.wait()

    @task("blocks")
    def blocks(number: int) -> None:
        running[number] += 1
        plain_may_end.wait()

    async with Client() as client, working(quorate_cluster.url, waits, blocks):
        handles = await client.submit_many([waits.submission()] * 100)
        handles += await client.submit_many(map(blocks.submission, range(6)))
        await wait_until(lambda: running.total() == 104)
        (worker,) = await client.workers()
        assert running == Counter({"async": 100, 0: 1, 1: 1, 2: 1, 3: 1})
        assert (worker["slots_used"], worker["async_slots_used"]) == (4, 100)
        may_end.set()
        plain_may_end.set()
        await asyncio.gather(*handles)


async def test_two_idle_workers_share_the_tasks(quorate_cluster):
    @task("waits")
    async def waits() -> None:
        await asyncio.Event().wait()

    url, options = quorate_cluster.url, {"drain_seconds": 0}
    async with Client() as client, working(url, waits, **options), working(url, waits, **options):
        await wait_until(lambda: _have_offered(quorate_cluster, 2))
        await client.submit_many([waits.submission()] * 40)

        assert [len(worker["running"]) for worker in await client.workers()] == [20, 20]


def _have_offered(cluster, count):
    workers = cluster._replica.machine.state.sessions.values()
    return sum(worker.free_slots > 0 for worker in workers) == count


@pytest.mark.slow
async def test_tasks_do_not_wait_behind_handlers_that_block_the_loop(quorate_cluster, monkeypatch):
    monkeypatch.setattr(session, "STALL_SECONDS", 0.3)
    runs = []

    @task("blocks", max_attempts=1)
    async def blocks(number: int) -> None:
        runs.append(number)
        if not number:
            time.sleep(0.4)  # noqa: ASYNC251 - The mistake that is tested.

    async with Client() as client:
        handles = await client.submit_many(map(blocks.submission, range(50)))
        async with working(quorate_cluster.url, blocks):
            await asyncio.gather(*handles)

        assert sorted(runs) == list(range(50))
        assert (await handles[-1].task())["deliveries"] > 1


def test_only_handlers_that_need_nothing_but_the_loop_get_them():
    async def wait(items: list[int]) -> None:
        pass

    handlers = [
        task("async")(wait),
        task("plain")(lambda: None),
        batch_task("batch", size=2)(wait),
        webhook("webhook", url="http://127.0.0.1:1", secrets=[f"whsec_{'a' * 32}"]),
        Program("program", ["true"], "http://127.0.0.1:1"),
        *[
            each
            for each in vars(process_handlers).values()
            if getattr(each, "in_process", 0) is True
        ],
    ]
    by_type = {handler.name: handler for handler in handlers}

    assert describe(by_type, WorkerSettings(urls="")).async_types == ("async",)
    assert describe(by_type, WorkerSettings(urls="", slots=4)).async_types == ()
