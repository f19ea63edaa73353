"""Counts the round trips between distant nodes that a submission and a free slot wait for."""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack
from itertools import pairwise, permutations
from statistics import median

from benchmarks.host import free_ports, scratch_directory
from benchmarks.results import Result, Results, rounded
from quorate import Client, Context, Submission, Worker, WorkerSettings, task
from quorate.chaos.lab.tcp_proxy import Relay
from quorate.node.local.cluster import LocalCluster, LocalSettings

ROUND_TRIP_SECONDS = 0.02
SETTLE_SECONDS = 2.0  # Workers move to a new leader within this time.
TASKS = 20
TRIPS_MAX = 1.5  # One round trip, and the time for syncing and computing.


@task("benchmark.start")
async def start(_context: Context, _data: None) -> float:
    return time.monotonic()


async def measure(rounds: int) -> Results:
    """The same client and worker serve all rounds, and each round has another leader."""
    async with AsyncExitStack() as stack:
        cluster = await _distant_nodes(stack)
        client = await stack.enter_async_context(Client(cluster.urls))
        worker = Worker([start], WorkerSettings(urls=cluster.urls, slots=1, lease_ahead=False))
        stack.push_async_callback(asyncio.gather, asyncio.create_task(worker.run()))
        stack.callback(worker.stop)
        names = list(cluster.places)
        submissions, slots = [], []
        for _ in range(rounds):
            following = names[names.index(await cluster.wait_ready()) - 1]
            await client.call("change_leader", {"to": following})
            await asyncio.sleep(SETTLE_SECONDS)
            submissions.append(await _submission_seconds(client))
            slots.append(await _slot_seconds(client))
    return {"submission_trips": _worst(submissions), "slot_trips": _worst(slots)}


async def _distant_nodes(stack: AsyncExitStack) -> LocalCluster:
    data = await stack.enter_async_context(scratch_directory())
    http_port, raft_port = free_ports(2)
    settings = LocalSettings(data=data, workers=0, http_port=http_port, raft_port=raft_port)
    cluster = LocalCluster(settings)
    for caller, called in permutations(cluster.places, 2):
        relay = await Relay.start(cluster.places[called].raft)
        stack.push_async_callback(relay.stop)
        relay.delay(ROUND_TRIP_SECONDS / 2)
        cluster.detours[caller, called] = relay.address
    await stack.enter_async_context(cluster)
    await cluster.start()
    return cluster


async def _submission_seconds(client: Client) -> float:
    times = []
    for _ in range(TASKS):
        await client.submit("benchmark.waiting", None)
        times.append(time.monotonic())
    return _interval(times)


async def _slot_seconds(client: Client) -> float:
    handles = await client.submit_many(Submission(start.name, None) for _ in range(TASKS))
    await handles[-1].result(timeout=60)
    return _interval([await handle.result(timeout=60) for handle in handles])


def _interval(times: list[float]) -> float:
    return median(later - earlier for earlier, later in pairwise(times))


def _worst(seconds: list[float]) -> Result:
    trips = [each / ROUND_TRIP_SECONDS for each in seconds]
    return Result(value=max(trips), bar=TRIPS_MAX, details={"rounds": rounded(trips)})
