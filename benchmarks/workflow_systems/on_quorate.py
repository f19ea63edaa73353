"""The workflows on Quorate: three nodes that sync each write, and one worker process."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import uvloop

from benchmarks.host import free_ports, scratch_directory
from benchmarks.workflow_systems import measures
from quorate import Client, Context, task
from quorate.node.local.cluster import LocalCluster, LocalSettings

MODULE = "benchmarks.workflow_systems.on_quorate"


async def echo(number: int) -> int:
    return number


child = task("benchmark.child")(echo)


@task("benchmark.steps")
async def steps(context: Context, count: int) -> int:
    return sum([await context.step("echo", echo, number) for number in range(count)])


@task("benchmark.parent")
async def parent(context: Context, count: int) -> int:
    return sum(await context.all(context.step("child", child, each) for each in range(count)))


@task("benchmark.waiter")
async def waiter(context: Context) -> float:
    await context.signal("go")
    return time.monotonic()


@asynccontextmanager
async def running(module: str, **options: Any) -> AsyncIterator[tuple[LocalCluster, Client]]:
    """Start a cluster whose worker serves *module*, and a client that knows all its nodes."""
    async with scratch_directory() as data:
        http_port, raft_port = free_ports(2)
        options = {"workers": 1, "slots": 64, "modules": (module,), **options}
        settings = LocalSettings(data=data, http_port=http_port, raft_port=raft_port, **options)
        async with LocalCluster(settings) as cluster:
            await cluster.start()
            await cluster.wait_ready()
            async with Client(cluster.urls) as client:
                yield cluster, client


async def measure() -> None:
    async with running(MODULE) as (_, client):

        async def run(handler: Any, count: int) -> int:
            return await (await client.submit(handler, count)).result()

        async def start() -> measures.Signal:
            handle = await client.submit(waiter)

            async def send() -> float:
                await handle.signal("go")
                return await handle.result()

            return send

        await measures.ten_steps("Quorate", lambda count: run(steps, count))
        await measures.rate("Quorate", lambda count: run(steps, count))
        await measures.children("Quorate", lambda count: run(parent, count))
        await measures.signal("Quorate", start)


if __name__ == "__main__":
    uvloop.run(measure())
