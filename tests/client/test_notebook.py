"""`map` in a real Jupyter kernel, with three nodes."""

import asyncio

import pytest

from benchmarks.notebook import MAP, kernel_for
from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.ports import next_base
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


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


async def test_a_mistake_in_a_cell_cancels_the_tasks_of_its_maps(tmp_path):
    async def nothing_waits():
        return not (await client.queue("default"))["depth"]["pending"]

    ports = {"http_port": next_base(), "raft_port": next_base()}
    async with (
        LocalCluster(LocalSettings(data=tmp_path, nodes=1, workers=1, **ports)) as cluster,
        kernel_for(cluster) as kernel,
        Client(cluster.urls) as client,
    ):
        await kernel.run("from quorate import Client; idle = echo.map([1, 2]); next(idle)")
        for loop, maker in ("for", "client"), ("async for", "Client()"):
            await kernel.run(f"results = {maker}.map('sleep', [0, *[600] * 50])")
            with pytest.raises(RuntimeError, match="NameError"):
                await kernel.run(f"{loop} each in results: typo")

            await wait_until(nothing_waits, what="the cancellations")
            with pytest.raises(RuntimeError, match="was stopped by NameError"):
                await kernel.run(f"{loop} each in results: pass")
            async for running in client.tasks(status="processing"):
                await client.handle(running["id"]).cancel()

        assert await kernel.run("print(*idle)") == "2\n"
