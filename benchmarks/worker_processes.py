"""Compare `quorate worker --workers 2` with one worker, in pairs, on tasks that only compute.

    python benchmarks/worker_processes.py

It needs two idle cores. README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import statistics
import sys
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

from benchmarks.host import free_ports, scratch_directory
from benchmarks.program import Measurement, main
from benchmarks.results import Result, Results, rounded, say
from quorate import Client, Submission
from quorate.node.local.cluster import LocalCluster, LocalSettings, wait_until
from quorate.runtime.child_process import Child

KEY = "two_workers_speedup"
SPEEDUP_MIN = 1.7
WORKERS = (1, 2)
SQUARES = 500_000
HANDLER = """
from quorate import task

@task("compute")
def compute(count: int) -> int:
    return sum(number * number for number in range(count)) % 1_000
"""


@dataclass(frozen=True)
class Effort:
    """The tasks of each measurement, and the number of pairs."""

    tasks: int
    repeats: int


async def measure(effort: Effort) -> Results:
    """Both commands run all the time, each with its own queue, so that no start is measured."""
    http_port, raft_port = free_ports(2)
    rates: dict[int, list[float]] = {workers: [] for workers in WORKERS}
    async with scratch_directory() as data, AsyncExitStack() as stack:
        (data / "computing.py").write_text(HANDLER)
        settings = LocalSettings(
            data=data, nodes=1, workers=0, http_port=http_port, raft_port=raft_port
        )
        cluster = await stack.enter_async_context(LocalCluster(settings))
        client = await stack.enter_async_context(Client(cluster.urls))
        await cluster.start()
        await cluster.wait_ready()
        for workers in WORKERS:
            command = await _start(workers, cluster, data)
            stack.push_async_callback(command.stop, timeout_seconds=30)

        async def have_registered() -> bool:
            return len(await client.workers()) == sum(WORKERS)

        await wait_until(have_registered, what="the workers", timeout_seconds=60)
        for pair in range(effort.repeats):
            for workers in reversed(WORKERS) if pair % 2 else WORKERS:
                rates[workers].append(await _tasks_per_second(client, workers, effort.tasks))
            say(f"  {rates[1][-1]:.1f} and {rates[2][-1]:.1f} tasks a second")
    ratios = [two / one for one, two in zip(rates[1], rates[2], strict=True)]
    details = {"ratios": rounded(ratios), "one": rounded(rates[1]), "two": rounded(rates[2])}
    median = statistics.median(ratios)
    return {KEY: Result(value=median, bar=SPEEDUP_MIN, is_floor=True, details=details)}


async def _start(workers: int, cluster: LocalCluster, data: Path) -> Child:
    options = ("--url", cluster.urls[0], "--queues", f"for{workers}", "--workers", str(workers))
    return await Child.start(
        f"{workers} workers",
        ("worker", "computing", *options),
        log=data / "workers.log",
        on_line=cluster.listener.on_line,
        on_exit=cluster.listener.on_exit,
        variables={"PYTHONPATH": str(data)},
    )


async def _tasks_per_second(client: Client, workers: int, tasks: int) -> float:
    started = time.monotonic()
    submission = Submission("compute", SQUARES, queue=f"for{workers}")
    for handle in await client.submit_many([submission] * tasks):
        await handle.result()
    return tasks / (time.monotonic() - started)


if __name__ == "__main__":
    measurements = [Measurement((KEY,), measure)]
    sys.exit(main(__doc__, measurements, full=Effort(120, 10), quick=Effort(8, 1)))
