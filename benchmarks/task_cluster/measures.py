"""End-to-end measurements with three nodes that sync every write, two workers and a client."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks.control import Process
from benchmarks.host import (
    cpu_seconds_of,
    fdatasync_p50_ms,
    free_ports,
    has_children,
    scratch_directory,
)
from benchmarks.program import Measurement
from benchmarks.results import Result, Results, rounded
from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings, wait_until
from quorate.runtime.child_process import QUORATE

HANDLERS = "benchmarks.task_cluster.handlers"
SLOTS = 64  # Per worker.
OUTSTANDING = 64
BATCH_TASKS = 500
BATCHES_OUTSTANDING = 4
PER_SECOND = 50.0
SLEEP_SECONDS = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskEffort:
    """Workload sizes and repeat counts. The benchmark's targets apply to the default values."""

    repeats: int = 3
    appends: int = 500
    submissions: int = 10_000
    batches: int = 60
    drained: int = 20_000
    paced: int = 1_000
    slept: int = 100


QUICK = TaskEffort(
    repeats=1, appends=20, submissions=100, batches=2, drained=200, paced=20, slept=20
)


class TaskCluster:
    """A running cluster and the client process."""

    def __init__(self, cluster: LocalCluster, client: Process, leader: str) -> None:
        self.cluster = cluster
        self.leader = leader
        self.slots = cluster.settings.workers * cluster.settings.slots
        self._client = client
        # The client contacts the leader first.
        others = [place.url for name, place in cluster.places.items() if name != leader]
        self.urls = [cluster.places[leader].url, *others]

    async def snapshots_written(self) -> None:
        """Wait until no node writes a snapshot, which would slow down what is measured."""
        nodes = [self.cluster.children[name].pid for name in self.cluster.places]

        async def are_written() -> bool:
            return not any(map(has_children, nodes))

        await wait_until(are_written, what="snapshots to be written", timeout_seconds=300)

    async def ask(self, op: str, **arguments: Any) -> dict[str, Any]:
        """Run the operation *op* in the client, and measure the processor time of each process."""
        before = self._cpu_seconds()
        result: dict[str, Any] = await self._client.ask(op, urls=self.urls, **arguments)
        after = self._cpu_seconds()
        tasks = result["operations"] * arguments.get("tasks", 1)
        spent = {name: after[name] - before[name] for name in before}
        followers = [name for name in self.cluster.places if name != self.leader]
        result["cpu_ms_per_task"] = {
            name: round(seconds * 1e3 / tasks, 4)
            for name, seconds in {
                "leader": spent[self.leader],
                "follower": max(spent[name] for name in followers),
                "worker": max(spent[name] for name in self.cluster.worker_names),
                "client": result["cpu_seconds"],
            }.items()
        }
        return result

    def _cpu_seconds(self) -> dict[str, float]:
        return {name: cpu_seconds_of(child.pid) for name, child in self.cluster.children.items()}


@asynccontextmanager
async def task_cluster(
    *, slots: int = SLOTS, node_program: tuple[str, ...] = QUORATE
) -> AsyncIterator[TaskCluster]:
    """Run three nodes, two workers and a client, with data on the disk of this repository."""
    async with scratch_directory() as data:
        http_port, raft_port = free_ports(2)
        settings = LocalSettings(
            data=data,
            nodes=3,
            workers=2,
            http_port=http_port,
            raft_port=raft_port,
            modules=(HANDLERS,),
            slots=slots,
            node_program=node_program,
        )
        async with LocalCluster(settings) as cluster:
            await cluster.start()
            leader = await cluster.wait_ready()
            client = await Process.start(Path(__file__).with_name("client.py"), {})
            try:
                yield TaskCluster(cluster, client, leader)
            finally:
                await client.kill()


async def measure_submit_sdk(effort: TaskEffort) -> Results:
    """Measure throughput with 64 submissions in flight over the single connection of `Client`."""
    return await _speed("submit_sdk_64_per_second", "submit_sdk", 5_000, effort)


async def measure_submit_http(effort: TaskEffort) -> Results:
    """Measure throughput with 64 submissions in flight, each over its own HTTP connection."""
    return await _speed("submit_http_64_per_second", "submit_http", 2_000, effort)


async def measure_batches(effort: TaskEffort) -> Results:
    """Measure the throughput of batches of 500 tasks, with four batches in flight."""
    async with task_cluster() as built:
        runs = [
            await built.ask(
                "submit_batches",
                count=effort.batches,
                outstanding=BATCHES_OUTSTANDING,
                tasks=BATCH_TASKS,
            )
            for _ in range(effort.repeats)
        ]
        for run in runs:
            run["per_second"] *= BATCH_TASKS
        return _speeds("batch_500_tasks_per_second", 25_000, runs, effort, built)


async def measure_drain(effort: TaskEffort) -> Results:
    """Measure the rate at which two workers complete waiting tasks that do nothing."""
    async with task_cluster() as built:
        runs = [
            await built.ask("drain", count=effort.drained, queue="default")
            for _ in range(effort.repeats)
        ]
        return _speeds("drain_tasks_per_second", 8_000, runs, effort, built)


async def measure_latencies(effort: TaskEffort) -> Results:
    """Measure how long tasks take to start and to return a result, at fifty tasks a second."""
    async with task_cluster() as built:
        runs = [
            await built.ask("latencies", count=effort.paced, per_second=PER_SECOND)
            for _ in range(effort.repeats)
        ]
        shared = {"fdatasync_p50_ms": _disk(effort, built)}
        return {
            key: Result(
                value=median(run[of][share] for run in runs),
                bar=bar,
                details={
                    "repeats": rounded(run[of][share] for run in runs),
                    "worst_ms": round(max(run[of]["worst"] for run in runs), 3),
                    "submit_p50_ms": round(median(run["submit_ms"]["p50"] for run in runs), 3),
                    "cpu_ms_per_task": runs[-1]["cpu_ms_per_task"],
                }
                | shared,
            )
            for key, of, share, bar in (
                ("start_p50_ms", "start_ms", "p50", 4),
                ("start_p99_ms", "start_ms", "p99", 15),
                ("result_p50_ms", "result_ms", "p50", 6),
            )
        }


async def measure_scale_up(effort: TaskEffort) -> Results:
    """Compare the rates at which two and five workers, with one slot each, run sleeping tasks."""
    async with task_cluster(slots=1) as built:
        at_two = await built.ask("sleep", count=effort.slept, seconds=SLEEP_SECONDS)
        for number in (3, 4, 5):
            await built.cluster.start_worker(f"worker{number}")
        await built.cluster.wait_ready()
        at_five = await built.ask("sleep", count=effort.slept, seconds=SLEEP_SECONDS)
    details = {
        "two_workers_per_second": round(at_two["per_second"], 2),
        "five_workers_per_second": round(at_five["per_second"], 2),
        "tasks_by_worker": at_five["by_worker"],
    }
    ratio = at_five["per_second"] / at_two["per_second"]
    return {"scale_up_ratio": Result(value=ratio, bar=2, is_floor=True, details=details)}


async def measure_cold_start(effort: TaskEffort) -> Results:
    """Measure the time from starting the cluster's first process until a task's result arrives."""
    took = []
    for _ in range(effort.repeats):
        start = time.monotonic()
        async with task_cluster() as built, Client(built.urls) as client:
            await (await client.submit("benchmark.noop", None)).result(timeout=30)
            took.append(time.monotonic() - start)
    return {"cold_start_s": Result(value=median(took), bar=3, details={"repeats": rounded(took)})}


async def _speed(key: str, op: str, floor: float, effort: TaskEffort) -> Results:
    async with task_cluster() as built:
        runs = [
            await built.ask(op, count=effort.submissions, outstanding=OUTSTANDING)
            for _ in range(effort.repeats)
        ]
        return _speeds(key, floor, runs, effort, built)


def _speeds(
    key: str, floor: float, runs: list[dict[str, Any]], effort: TaskEffort, built: TaskCluster
) -> Results:
    middle = sorted(runs, key=lambda run: run["per_second"])[len(runs) // 2]
    details: dict[str, Any] = {
        "repeats": rounded(run["per_second"] for run in runs),
        "cpu_ms_per_task": middle["cpu_ms_per_task"],
        "fdatasync_p50_ms": _disk(effort, built),
    }
    details |= {name: round(middle[name], 3) for name in ("p50_ms", "p99_ms") if name in middle}
    return {key: Result(value=middle["per_second"], bar=floor, is_floor=True, details=details)}


def _disk(effort: TaskEffort, built: TaskCluster) -> float:
    """Measure the disk's current sync latency while the cluster is idle."""
    return round(fdatasync_p50_ms(built.cluster.settings.data, effort.appends), 4)


MEASUREMENTS = (
    Measurement(("cold_start_s",), measure_cold_start),
    Measurement(("submit_sdk_64_per_second",), measure_submit_sdk),
    Measurement(("submit_http_64_per_second",), measure_submit_http),
    Measurement(("batch_500_tasks_per_second",), measure_batches),
    Measurement(("drain_tasks_per_second",), measure_drain),
    Measurement(("scale_up_ratio",), measure_scale_up),
    Measurement(("start_p50_ms", "start_p99_ms", "result_p50_ms"), measure_latencies),
)
