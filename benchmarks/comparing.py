"""Measure what it costs that the nodes compare their hashes, on three nodes.

    python benchmarks/comparing.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import json
import signal
from statistics import median

import uvloop

from benchmarks.results import Result, Results, rounded
from benchmarks.task_cluster.measures import TaskCluster, task_cluster

PAIRS = 10
SUBMISSIONS = {1: 1_000, 64: 10_000}  # In each turn, by the number of callers.


async def measure() -> Results:
    """The same processes take turns with and without the comparison, in changing order."""
    results = {}
    for callers in SUBMISSIONS:
        program = ("benchmarks.task_cluster.comparison_switch",)
        async with task_cluster(node_program=program) as built:
            await _cpu_ms(built, callers)
            ratios = []
            for pair in range(PAIRS):
                first = await _cpu_ms(built, callers)
                for name in built.cluster.places:
                    built.cluster.children[name].signal(signal.SIGUSR2)
                ratio = first / await _cpu_ms(built, callers)
                ratios.append(1 / ratio if pair % 2 else ratio)
        details = {"pairs": rounded(ratios)}
        results[f"comparing_cpu_ratio_{callers}"] = Result(value=median(ratios), details=details)
    return results


async def _cpu_ms(built: TaskCluster, callers: int) -> float:
    await built.snapshots_written()
    turn = await built.ask("submit_sdk", count=SUBMISSIONS[callers], outstanding=callers)
    return float(turn["cpu_ms_per_task"]["leader"] + turn["cpu_ms_per_task"]["follower"])


if __name__ == "__main__":
    print(json.dumps({key: result.report() for key, result in uvloop.run(measure()).items()}))
