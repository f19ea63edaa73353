"""Compare the CPU time of tasks with an encrypted and a clear argument of 1 KB, on three nodes.

    python benchmarks/encryption.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from statistics import median

import uvloop

from benchmarks.host import children_of, cpu_seconds_of, free_ports, scratch_directory
from benchmarks.results import Result
from benchmarks.task_cluster.encrypted_handlers import clear, encrypted
from quorate import Client, Handler
from quorate.conversion.encryption.keys import key_of_test
from quorate.node.local.cluster import LocalCluster, LocalSettings

SECONDS = 40.0
IN_FLIGHT = 64
TASKS = 32 * IN_FLIGHT  # In each turn.
CHARACTERS = 1_024


async def measure() -> Result:
    """Alternate between the two, so that a noisy host slows both."""
    async with scratch_directory() as data:
        http_port, raft_port = free_ports(2)
        settings = LocalSettings(
            data=data,
            workers=1,
            slots=IN_FLIGHT,
            http_port=http_port,
            raft_port=raft_port,
            modules=(clear.__module__,),
        )
        async with LocalCluster(settings) as cluster:
            await cluster.start()
            async with Client(cluster.urls) as client:
                turns, order, until = [], [clear, encrypted], time.monotonic() + SECONDS
                while time.monotonic() < until:
                    turns.append({each: await _cpu_us(client, each) for each in order})
                    order.reverse()
    return Result(
        value=median(each[encrypted] / each[clear] for each in turns),
        bar=1.2,
        details={
            "turns": len(turns),
            "clear_us": round(median(each[clear] for each in turns)),
            "encrypted_us": round(median(each[encrypted] for each in turns)),
        },
    )


async def _cpu_us(client: Client, handler: Handler[[str], int]) -> float:
    """What the client, the nodes and the worker together spend on a task, until its result."""
    texts = [os.urandom(CHARACTERS // 2).hex() for _ in range(TASKS)]
    pids = [os.getpid(), *children_of(os.getpid())]

    async def repeat() -> None:
        while texts:
            assert await (await client.submit(handler, texts.pop())) == CHARACTERS

    before = sum(map(cpu_seconds_of, pids))
    await asyncio.gather(*(repeat() for _ in range(IN_FLIGHT)))
    return (sum(map(cpu_seconds_of, pids)) - before) / TASKS * 1e6


if __name__ == "__main__":
    with key_of_test():
        report = uvloop.run(measure()).report()
    print(json.dumps({"encrypted_cpu_ratio": report}))
    sys.exit(not report["met"])
