"""An operation keeps its pace through a killed leader. The handler notes when each task starts."""

import asyncio
import time
from bisect import bisect_left

import pytest

from quorate import Client, GiveUp, Worker, WorkerSettings, task
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

TASKS, OVER_SECONDS = 3_000, 60


async def test_no_second_has_twice_its_share_and_new_tasks_go_first(start_cluster, record_property):
    cluster = await start_cluster(nodes=3, workers=0)
    starts, failures, delays = {}, set(), []

    @task("call")
    async def call(number: int) -> None:
        if number not in failures:
            failures.add(number)
            raise GiveUp("the service is down")
        starts.setdefault(number, time.monotonic())

    @task("new")
    async def new(submitted_at: float) -> None:
        delays.append(time.monotonic() - submitted_at)

    async def has_all_dead_letters():
        return (await client.dead_letters_page(limit=1))["total"] == TASKS

    worker = Worker([call, new], WorkerSettings(urls=cluster.urls, slots=200))
    working = asyncio.create_task(worker.run())
    async with Client(cluster.urls) as client:
        await client.submit_each(call, range(TASKS))
        await wait_until(has_all_dead_letters)

        operation_id = await client.resume_tasks(type="call", over=OVER_SECONDS)
        for sixth in range(1, 6):
            await wait_until(lambda count=TASKS * sixth // 6: len(starts) >= count)
            await (await client.submit(new, time.monotonic())).result(timeout=60)
            assert not (await client.operation(operation_id))["finished"]
            if sixth == 2:
                await cluster.kill(await cluster.wait_ready())
        await wait_until(lambda: len(starts) == TASKS)
    worker.stop()
    await working

    times = sorted(starts.values())
    most = max(bisect_left(times, each + 1) - at for at, each in enumerate(times))
    record_property("figures", (most, times[-1] - times[0], max(delays)))
    assert most <= 2 * TASKS // OVER_SECONDS
    assert times[-1] - times[0] >= OVER_SECONDS - 1
