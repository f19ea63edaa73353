"""Run a mixed load for an hour, and compare the nodes' memory with what sizing.md allows.

    python benchmarks/memory.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import random
import sys
from dataclasses import dataclass
from statistics import median
from typing import Any

from benchmarks.backlog import kib_of, memory_mib
from benchmarks.host import free_ports, scratch_directory
from benchmarks.program import Measurement, main
from benchmarks.results import Result, Results, say
from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.node.memory import memory_bytes_default, needed_bytes

MIB = 1 << 20
# For each cluster, the number of nodes and their memory quota.
CLUSTERS = {"default": (3, None), "small": (1, 16 * MIB)}
FIGURES = ("peak_mib", "growth", "tasks_unfinished")
# The share of the tasks, in percent, whose data has up to this many bytes.
SIZES = {200: 70, 4_000: 20, 40_000: 8, 600_000: 2}
TYPES = {"mixed.echo": 85, "mixed.workflow": 10, "mixed.flaky": 5}
PERIODS = 12
GROWTH_MAX = 1.05


@dataclass(frozen=True)
class Effort:
    """The size of the workload."""

    seconds: int
    tasks_per_second: int = 26
    retention_seconds: int = 60
    repeats: int = 1


async def measure(effort: Effort) -> Results:
    """Run all clusters at the same time."""
    async with asyncio.TaskGroup() as group:
        runs = {name: group.create_task(_run(name, effort)) for name in CLUSTERS}
    return {f"{name}_{key}": run.result()[key] for name, run in runs.items() for key in FIGURES}


async def _run(name: str, effort: Effort) -> Results:
    nodes, quota = CLUSTERS[name]
    ports = free_ports(2 * nodes)
    async with scratch_directory() as data:
        settings = LocalSettings(
            data=data,
            nodes=nodes,
            workers=1,
            slots=16,
            modules=("benchmarks.task_cluster.mixed_handlers",),
            http_port=ports[0],
            raft_port=ports[nodes],
            memory_bytes_max=quota,
        )
        async with LocalCluster(settings) as cluster, Client(cluster.urls) as client:
            await cluster.start()
            await cluster.wait_ready()
            pids = [cluster.children[node].pid for node in cluster.places]
            load = _Load(client, effort)
            periods, peak_mib, state_bytes = [], 0, 0
            for _ in range(PERIODS):
                samples = []
                for _ in range(effort.seconds // PERIODS):
                    await load.run_a_second()
                    samples.append([kib_of(pid, "status", "VmRSS") / 1024 for pid in pids])
                    peak_mib = max(peak_mib, *map(_peak_mib, pids))
                periods.append([round(median(each), 1) for each in zip(*samples, strict=True)])
                view = await client.cluster()
                state_bytes = max(state_bytes, view["state_bytes"])
                say(f"  {name}: {periods[-1]} MiB, at most {peak_mib}; state {state_bytes:,} bytes")
            unfinished = await load.finish()
    needed = needed_bytes(quota or memory_bytes_default(nodes=nodes), state_bytes=state_bytes)
    return {
        "peak_mib": Result(
            value=peak_mib,
            bar=needed / MIB,
            details={"state_mib": round(state_bytes / MIB, 1)},
        ),
        "growth": Result(value=_growth(periods), bar=GROWTH_MAX, details={"median_mib": periods}),
        "tasks_unfinished": Result(value=unfinished, bar=0, details={"tasks": load.submitted}),
    }


class _Load:
    """Submits tasks at a fixed rate, and waits for the result of each."""

    def __init__(self, client: Client, effort: Effort) -> None:
        self.submitted = 0
        self._completed = 0
        self._client, self._effort = client, effort
        self._random = random.Random(0)
        self._running: set[asyncio.Task[None]] = set()
        self._due = asyncio.get_running_loop().time()

    async def run_a_second(self) -> None:
        for _ in range(self._effort.tasks_per_second):
            self._due += 1 / self._effort.tasks_per_second
            await asyncio.sleep(self._due - asyncio.get_running_loop().time())
            self.submitted += 1
            running = asyncio.create_task(self._run_one())
            self._running.add(running)
            running.add_done_callback(self._running.discard)

    async def finish(self) -> int:
        """Return how many tasks have no result a minute later."""
        if self._running:
            await asyncio.wait(self._running, timeout=60)
        return self.submitted - self._completed

    async def _run_one(self) -> None:
        text = self._random.randbytes(self._random.randrange(self._choose(SIZES)) // 2).hex()
        handle = await self._client.submit(
            self._choose(TYPES),
            text,
            delay=self._choose({0: 90, 5: 10}),
            retention=self._effort.retention_seconds,
        )
        await handle.result()
        self._completed += 1

    def _choose(self, shares: dict[Any, int]) -> Any:
        return self._random.choices(list(shares), list(shares.values()))[0]


def _peak_mib(pid: int) -> int:
    try:
        return memory_mib(pid)
    except OSError:  # The snapshot writer has just ended.
        return 0


def _growth(periods: list[list[float]]) -> float:
    """For the node that grew most: its last quarter of the run, divided by the quarter before."""
    quarter = PERIODS // 4
    nodes: list[tuple[float, ...]] = list(zip(*periods, strict=True))
    return max(max(node[-quarter:]) / max(node[-2 * quarter : -quarter]) for node in nodes)


if __name__ == "__main__":
    keys = tuple(f"{name}_{key}" for name in CLUSTERS for key in FIGURES)
    measurement = Measurement(keys, measure, seconds_max=4_000)
    sys.exit(main(__doc__, [measurement], full=Effort(3_600), quick=Effort(PERIODS)))
