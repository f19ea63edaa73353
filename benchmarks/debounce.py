"""Send a million debounced submissions to 100 keys, and watch a node's memory and disk.

    python benchmarks/debounce.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from dataclasses import dataclass

from benchmarks.comparison.processes import resident_bytes
from benchmarks.host import free_ports, scratch_directory
from benchmarks.program import Measurement, main
from benchmarks.results import Result, Results, say
from quorate import Client, Submission
from quorate.node.local.cluster import LocalCluster, LocalSettings

KEYS = 100
BATCH_TASKS = 500
SAMPLES = 20
TEXT = "x" * 600  # Large enough to be stored on disk.
# By how much the highest sample of the second half may exceed that of the first.
GROWTH_MAX = {"resident_bytes": 1.1, "state_bytes": 1.01, "stored_bytes": 1.01, "disk_bytes": 1.5}


@dataclass(frozen=True)
class Effort:
    """The size of the workload."""

    submissions: int
    repeats: int = 1


async def measure(effort: Effort) -> Results:
    """Use one node, because all nodes of a cluster store the same."""
    http_port, raft_port = free_ports(2)
    samples, step = [], effort.submissions // SAMPLES
    async with scratch_directory() as data:
        settings = LocalSettings(
            data=data, nodes=1, workers=0, http_port=http_port, raft_port=raft_port
        )
        async with LocalCluster(settings) as cluster, Client(cluster.urls) as client:
            await cluster.start()
            pid = cluster.children[await cluster.wait_ready()].pid
            for start in range(0, effort.submissions, step):
                batches = iter(range(start, start + step, BATCH_TASKS))
                await asyncio.gather(_submit(client, batches), _submit(client, batches))
                view = {**await client.cluster(), "resident_bytes": resident_bytes(pid)}
                samples.append({name: int(str(view[name])) for name in GROWTH_MAX})
                say(f"  {start + step:,}: {samples[-1]}")
            edits = [task["data"][0] async for task in client.tasks()]
    missed = set(range(effort.submissions - KEYS, effort.submissions)).difference(edits)
    return {
        "tasks": Result(value=len(edits), bar=KEYS),
        "last_edits_missed": Result(value=len(missed), bar=0),
        **{
            f"{name}_growth": _growth([each[name] for each in samples], bar)
            for name, bar in GROWTH_MAX.items()
        },
    }


async def _submit(client: Client, batches: Iterator[int]) -> None:
    for first in batches:
        await client.submit_many(
            Submission("reindex", [edit, TEXT], debounce=3_600, unique_key=f"page-{edit % KEYS}")
            for edit in range(first, first + BATCH_TASKS)
        )


def _growth(sizes: list[int], bar: float) -> Result:
    half = len(sizes) // 2
    return Result(value=max(sizes[half:]) / max(sizes[:half]), bar=bar, details={"max": max(sizes)})


if __name__ == "__main__":
    keys = ("tasks", "last_edits_missed", *(f"{name}_growth" for name in GROWTH_MAX))
    sys.exit(
        main(__doc__, [Measurement(keys, measure)], full=Effort(1_000_000), quick=Effort(10_000))
    )
