"""Callers that wait for steps on real processes, while the leader is killed."""

import asyncio
from pathlib import Path

import pytest

from quorate import Client, Context, Submission, task
from tests.waiting import wait_until

CALLERS = 1_000


@task("failover.echo")
async def echo(context: Context) -> None:
    await context.step("reply", int, await context.signal("ask"))
    await context.signal("never")


@pytest.mark.long
async def test_each_waiter_gets_its_step_through_a_killed_leader(start_cluster, monkeypatch):
    monkeypatch.chdir(Path(__file__).parents[1])
    cluster = await start_cluster(nodes=3, workers=1, modules=(__name__,))
    async with Client(cluster.urls) as client:
        leader = (await client.cluster())["leader"]

    # The callers begin on the leader, so that they have to change their node too.
    async with Client([cluster.places[leader].url, *cluster.urls]) as client:
        handles = await client.submit_many([Submission(echo.name)] * CALLERS)
        replies = asyncio.gather(*(handle.step("reply", int, timeout=120) for handle in handles))

        async def are_blocked():
            return (await client.queue("default"))["depth"]["blocked"] == CALLERS

        await wait_until(are_blocked)
        await cluster.kill(leader)
        await asyncio.gather(*(handle.signal("ask", at) for at, handle in enumerate(handles)))

        assert await replies == list(range(CALLERS))
