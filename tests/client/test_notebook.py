"""`map` in a real Jupyter kernel, with three nodes."""

import asyncio

import pytest

from benchmarks.notebook import MAP, kernel_for
from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings, wait_until
from tests.ports import next_base

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]


async def test_each_item_makes_one_task_and_an_interrupt_cancels_the_rest(tmp_path):
    async def until_there_are(queue, status, count):
        async def are_enough():
            return (await client.queue(queue))["depth"][status] >= count

        await wait_until(are_enough, what=f"{count} {status} tasks", timeout_seconds=120)

    settings = LocalSettings(data=tmp_path, workers=1, http_port=next_base(), raft_port=next_base())
    async with (
        LocalCluster(settings) as cluster,
        kernel_for(cluster) as kernel,
        Client(cluster.urls) as client,
    ):
        cell = asyncio.create_task(kernel.run(MAP.format(5_000)))
        await until_there_are("default", "completed", 500)
        await cluster.kill((await client.cluster())["leader"])
        assert not cell.done()
        assert await cell == ""  # Nor does it warn of the event loop.
        assert sorted([each["result"] async for each in client.tasks()]) == list(range(5_000))

        cell = asyncio.create_task(kernel.run('list(echo.using(queue="idle").map(range(9_999)))'))
        await until_there_are("idle", "pending", 1)
        await kernel.manager.interrupt_kernel()
        with pytest.raises(RuntimeError, match="KeyboardInterrupt"):
            await cell
        assert {each["status"] async for each in client.tasks(queue="idle")} == {"cancelled"}
