"""Measure how long a cluster of three nodes is unavailable after a fault, and whether it is stable.

    python benchmarks/outages.py --json
    python benchmarks/outages.py --only failover_median_s frozen_leader_s

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all measured targets are met, otherwise 1.
"""

from __future__ import annotations

import asyncio
import random
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import aiohttp

from benchmarks import program
from benchmarks.host import cpu_seconds_of, free_ports, scratch_directory
from benchmarks.program import Measurement
from benchmarks.results import Result, Results, rounded, say
from benchmarks.task_cluster.client import DATA, WAITING
from quorate import Client, Submission
from quorate.base.errors import QuorateError
from quorate.chaos.targets.local import LocalTarget
from quorate.node.local.cluster import LocalCluster, LocalSettings

POLL_SECONDS = 0.005
WAIT_SECONDS_MAX = 120.0
WRITES_PER_SECOND = 300  # While a follower is cut off.
CALLERS = 100  # On each node, at full load.
BATCH_TASKS = 1_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Effort:
    """Workload sizes and repeat counts. The benchmark's targets apply to the default values."""

    repeats: int = 5
    kills: int = 30
    batches: int = 1_000
    cut_off_seconds: float = 20.0
    idle_seconds: float = 10.0
    load_seconds: float = 600.0


QUICK = Effort(repeats=1, kills=1, batches=2, cut_off_seconds=1, idle_seconds=0.5, load_seconds=1)


async def measure_failover(effort: Effort) -> Results:
    """Measure the time from SIGKILL of the leader until another node acknowledges a new write."""
    took = []
    async with _cluster() as cluster:
        for _ in range(effort.kills):
            leader, follower = await _leader_and_follower(cluster)
            async with cluster.client(follower) as client:
                await _write(client)
                start = time.monotonic()
                await cluster.kill(leader)
                await _write(client)
                took.append(time.monotonic() - start)
            await cluster.start_node(leader)
    return {
        "failover_median_s": Result(value=median(took), bar=0.3, details={"rounds": rounded(took)}),
        "failover_worst_s": Result(value=max(took), bar=0.8),
    }


async def measure_frozen_leader(effort: Effort) -> Results:
    """Measure the time from SIGSTOP of the leader until another node acknowledges a write."""
    took = []
    async with _cluster() as cluster:
        for _ in range(effort.repeats):
            leader, follower = await _leader_and_follower(cluster)
            async with cluster.client(follower) as client:
                await _write(client)
                start = time.monotonic()
                cluster.freeze(leader)
                await _write(client)
                took.append(time.monotonic() - start)
            cluster.thaw(leader)
    return {"frozen_leader_s": _worst_of(took, bar=1.5)}


async def measure_frozen_follower(effort: Effort) -> Results:
    """Measure how long calls take if the first of a client's nodes has just got SIGSTOP."""

    async def seconds_of(call: Awaitable[object]) -> float:
        await call
        return time.monotonic() - start

    took = []
    async with _cluster() as cluster:
        for _ in range(effort.repeats):
            leader, follower = await _leader_and_follower(cluster)
            urls = list(dict.fromkeys([cluster.places[follower].url, *cluster.urls]))
            async with Client(urls) as old, Client(urls) as new, cluster.client(leader) as other:
                handle = await old.submit(WAITING, DATA)
                start = time.monotonic()
                cluster.freeze(follower)
                await other.cancel(handle.id)
                calls = handle.ended(), old.submit(WAITING, DATA), new.submit(WAITING, DATA)
                took.append(max(await asyncio.gather(*map(seconds_of, calls))))
                cluster.thaw(follower)
    return {"frozen_follower_s": _worst_of(took, bar=2.0)}


async def measure_isolated_leader(effort: Effort) -> Results:
    """Measure the time from cutting the leader off from the other nodes until it steps down."""

    async def has_stepped_down() -> bool:
        return (await client.cluster())["role"] != "leader"

    took = []
    async with _cluster_with_relays() as target:
        for _ in range(effort.repeats):
            leader, _ = await _leader_and_follower(target.cluster)
            async with target.cluster.client(leader) as client:
                await _write(client)
                start = time.monotonic()
                await target.disconnect(leader)
                await _poll(has_stepped_down)
                took.append(time.monotonic() - start)
            await target.reconnect(leader)
    return {"isolated_leader_s": _worst_of(took, bar=1.2)}


async def measure_catch_up(effort: Effort) -> Results:
    """Cut a follower off during steady writes, and measure how long it needs to catch up."""

    async def has_caught_up() -> bool:
        return await _applied_index(behind) >= goal

    async with _cluster_with_relays() as target:
        leader, follower = await _leader_and_follower(target.cluster)
        async with (
            Client(target.urls[leader]) as ahead,
            Client(target.urls[follower]) as behind,
            asyncio.TaskGroup() as group,
        ):
            writing = group.create_task(_write_steadily(ahead))
            await target.disconnect(follower)
            await asyncio.sleep(effort.cut_off_seconds)
            goal = await _applied_index(ahead)
            missed = goal - await _applied_index(behind)
            start = time.monotonic()
            await target.reconnect(follower)
            await _poll(has_caught_up)
            took = time.monotonic() - start
            writing.cancel()
    return {"catch_up_s": Result(value=took, bar=3.0, details={"entries_missed": missed})}


async def measure_restart(effort: Effort) -> Results:
    """Kill a follower that has a snapshot of a million tasks, and measure its restart."""
    async with _cluster() as cluster:
        async with Client(cluster.urls) as client:
            for _ in range(effort.batches):
                await client.submit_many(Submission(WAITING, DATA) for _ in range(BATCH_TASKS))
        say(f"  {effort.batches * BATCH_TASKS:,} tasks submitted")
        _, follower = await _leader_and_follower(cluster)
        url = cluster.places[follower].url
        async with Client(url) as client:
            # For a backup, the node takes a snapshot of all its tasks.
            await client.backup(cluster.settings.data / "backup")
        await cluster.kill(follower)
        start = time.monotonic()
        node = await cluster.start_node(follower)
        results = {}
        for key, path, bar in (("livez_s", "/livez", 2.0), ("restart_s", "/tasks?limit=1", 15.0)):
            await _wait_until_ok(url + path)
            details = {"cpu_seconds": cpu_seconds_of(node.pid)}
            results[key] = Result(value=time.monotonic() - start, bar=bar, details=details)
    return results


async def measure_idle(effort: Effort) -> Results:
    """Measure the processor use of three idle nodes, and return that of the busiest one."""
    async with _cluster() as cluster:
        before = {name: cpu_seconds_of(node.pid) for name, node in cluster.children.items()}
        await asyncio.sleep(effort.idle_seconds)
        percent = {
            name: round(100 * (cpu_seconds_of(node.pid) - before[name]) / effort.idle_seconds, 2)
            for name, node in cluster.children.items()
        }
    result = Result(value=max(percent.values()), bar=2.0, details={"nodes": percent})
    return {"idle_cpu_percent": result}


async def measure_elections(effort: Effort) -> Results:
    """Count the elections while a hundred callers write on every node. There should be none."""
    outcomes: Counter[str] = Counter()

    async def call(client: Client) -> None:
        while time.monotonic() < end:
            try:
                # The tasks are deleted within seconds, so the memory does not fill up.
                await client.submit(WAITING, DATA, ttl=2, retention=1)
                outcomes["acknowledged"] += 1
            except QuorateError as error:
                outcomes[type(error).__name__] += 1

    async with _cluster() as cluster, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Client(url)) for url in cluster.urls]
        term = await _highest_term(clients)
        end = time.monotonic() + effort.load_seconds
        await asyncio.gather(*(call(client) for client in clients for _ in range(CALLERS)))
        elections = await _highest_term(clients) - term
    per_second = round(outcomes.pop("acknowledged", 0) / effort.load_seconds)
    details = {"per_second": per_second, "errors": dict(outcomes)}
    return {"elections_in_10_minutes_of_load": Result(value=elections, bar=0, details=details)}


@asynccontextmanager
async def _cluster() -> AsyncIterator[LocalCluster]:
    async with scratch_directory() as data, LocalCluster(_settings(data)) as cluster:
        try:
            await cluster.start()
            await cluster.wait_ready()
            yield cluster
        finally:
            await cluster.kill_all()  # A frozen node would not react to a request to stop.


@asynccontextmanager
async def _cluster_with_relays() -> AsyncIterator[LocalTarget]:
    """A cluster whose links can be cut. Its relays add a delay, so use it only for that."""
    async with scratch_directory() as data:
        target = LocalTarget(_settings(data))
        try:
            await target.start()
            yield target
        finally:
            await target.stop()


def _settings(data: Path) -> LocalSettings:
    http_port, raft_port = free_ports(2)
    return LocalSettings(data=data, workers=0, http_port=http_port, raft_port=raft_port)


async def _leader_and_follower(cluster: LocalCluster) -> tuple[str, str]:
    """Wait until all nodes have caught up; return the leader and a random follower."""
    await cluster.wait_ready()
    for url in cluster.urls:
        await _wait_until_ok(f"{url}/tasks?limit=1")
    leader = await cluster.wait_ready()
    return leader, random.choice([name for name in cluster.places if name != leader])


async def _write(client: Client) -> None:
    """Submit until a task is acknowledged, without the growing pauses of the client's retries."""

    async def is_acknowledged() -> bool:
        with suppress(QuorateError):
            await client.submit(WAITING, DATA)
            return True
        return False

    await _poll(is_acknowledged)


async def _write_steadily(client: Client) -> None:
    """Submit tasks at a fixed rate until cancelled, even if earlier ones are still in progress."""
    due = time.monotonic()
    async with asyncio.TaskGroup() as group:
        while True:
            group.create_task(client.submit(WAITING, DATA))
            due += 1 / WRITES_PER_SECOND
            await asyncio.sleep(due - time.monotonic())


async def _wait_until_ok(url: str) -> None:
    async def is_ok() -> bool:
        with suppress(aiohttp.ClientConnectionError):
            async with http.get(url) as response:
                return response.ok
        return False

    async with aiohttp.ClientSession() as http:
        await _poll(is_ok)


async def _poll(condition: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        while not await condition():  # noqa: ASYNC110 - it waits for other processes.
            await asyncio.sleep(POLL_SECONDS)


async def _applied_index(client: Client) -> int:
    return (await client.cluster())["applied_index"]


async def _highest_term(clients: list[Client]) -> int:
    return max([(await client.cluster())["term"] for client in clients])


def _worst_of(took: list[float], *, bar: float) -> Result:
    details = {"median": round(median(took), 4), "rounds": rounded(took)}
    return Result(value=max(took), bar=bar, details=details)


MEASUREMENTS = (
    Measurement(("failover_median_s", "failover_worst_s"), measure_failover),
    Measurement(("frozen_leader_s",), measure_frozen_leader),
    Measurement(("frozen_follower_s",), measure_frozen_follower),
    Measurement(("isolated_leader_s",), measure_isolated_leader),
    Measurement(("catch_up_s",), measure_catch_up),
    Measurement(("livez_s", "restart_s"), measure_restart),
    Measurement(("idle_cpu_percent",), measure_idle),
    Measurement(("elections_in_10_minutes_of_load",), measure_elections),
)

if __name__ == "__main__":
    sys.exit(program.main(__doc__, MEASUREMENTS, full=Effort(), quick=QUICK))
