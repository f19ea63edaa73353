"""Run many small items from a real Jupyter kernel, with `map` and with `submit_many`.

    python -m benchmarks.notebook

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from statistics import median
from typing import Any

from jupyter_client.manager import start_new_async_kernel

from benchmarks.host import free_ports, scratch_directory
from benchmarks.program import Measurement, main
from benchmarks.results import Result, Results, rounded
from quorate.node.local.cluster import LocalCluster, LocalSettings

SETUP = """
import resource, time
from quorate import BlockingClient
from quorate.worker.builtin_tasks import echo
client = BlockingClient()
"""
MAP = "assert sum(echo.map(each for each in range({0}))) == sum(range({0}))"
DRAIN = """
for first in range(0, {0}, 1_000):
    client.submit_many(map(echo.submission, range({0})[first : first + 1_000]))
while any(map(client.queue("default")["depth"].get, ("pending", "processing"))):
    time.sleep(0.02)
"""


@dataclass(frozen=True)
class Effort:
    """The size of the workload."""

    items: int
    few: int
    many: int
    repeats: int = 10


class Kernel:
    """A kernel whose default cluster is given."""

    def __init__(self, manager: Any, client: Any) -> None:
        self.manager, self._client = manager, client

    async def run(self, cell: str) -> str:
        """Return what the cell has printed, with its warnings. Raise `RuntimeError` if it fails."""
        messages: list[Any] = []
        reply = await self._client.execute_interactive(cell, output_hook=messages.append)
        if reply["content"]["status"] != "ok":
            raise RuntimeError("\n".join(reply["content"]["traceback"]))
        return "".join(each["content"].get("text", "") for each in messages)

    async def seconds(self, cell: str) -> float:
        began = time.monotonic()
        await self.run(cell)
        return time.monotonic() - began


@contextlib.asynccontextmanager
async def kernel_for(cluster: LocalCluster) -> AsyncIterator[Kernel]:
    """Start the cluster and a kernel."""
    await cluster.start()
    await cluster.wait_ready()
    variables = os.environ | {"QUORATE_URL": ",".join(cluster.urls)}
    manager, client = await start_new_async_kernel(env=variables)
    try:
        kernel = Kernel(manager, client)
        await kernel.run(SETUP)
        yield kernel
    finally:
        client.stop_channels()
        await manager.shutdown_kernel(now=True)


@contextlib.asynccontextmanager
async def _laptop(nodes: int) -> AsyncIterator[Kernel]:
    ports = free_ports(2 * nodes)
    async with scratch_directory() as data:
        settings = LocalSettings(data=data, nodes=nodes, http_port=ports[0], raft_port=ports[nodes])
        async with LocalCluster(settings) as cluster, kernel_for(cluster) as kernel:
            yield kernel


async def speed(effort: Effort) -> Results:
    """The first pair only warms up."""
    async with _laptop(3) as kernel:
        cells = [each.format(effort.items) for each in (MAP, DRAIN)]
        _, *pairs = [[await kernel.seconds(e) for e in cells] for _ in range(effort.repeats + 1)]
    ratios = [mapped / drained for mapped, drained in pairs]
    details = {"ratios": rounded(ratios), "seconds": rounded(map(median, zip(*pairs, strict=True)))}
    return {"time_ratio": Result(value=median(ratios), bar=1.5, details=details)}


async def memory(effort: Effort) -> Results:
    """Compare the kernel's highest memory after few items and after many."""
    cell = MAP + "; print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)"
    async with _laptop(1) as kernel:
        few, many = [int(await kernel.run(cell.format(n))) for n in (effort.few, effort.many)]
    return {"memory_ratio": Result(value=many / few, bar=1.05, details={"rss": [few, many]})}


if __name__ == "__main__":
    measurements = [Measurement(("time_ratio",), speed), Measurement(("memory_ratio",), memory)]
    full, quick = Effort(5_000, 10_000, 1_000_000), Effort(100, 500, 1_000, 1)
    sys.exit(main(__doc__, measurements, full=full, quick=quick))
