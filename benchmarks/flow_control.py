"""Compare the cost of a task with and without flow control, with a million tasks queued.

    python benchmarks/flow_control.py
    python benchmarks/flow_control.py --tasks 100000 --rounds 1

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import json
import sys
from statistics import median
from typing import NamedTuple

import uvloop

from benchmarks.results import Result, Results, rounded, say
from benchmarks.task_cluster.client import LIMIT
from benchmarks.task_cluster.measures import TaskCluster, task_cluster
from quorate import Client

BATCH_TASKS = 500
ROUND_TASKS = 5_000
RATIO_MAX = 1.3


class Cost(NamedTuple):
    """The processor time of all nodes for a task, in ms."""

    submission: float
    completion: float


async def measure(tasks: int, rounds: int) -> Results:
    """Run tasks alternately in two clusters, one with flow control and one without."""
    async with task_cluster() as plain, task_cluster() as limited:
        for built in (plain, limited):
            await _prepare(built, tasks, is_limited=built is limited)
        costs: dict[str, list[Cost]] = {"plain": [], "flow control": []}
        for number in range(rounds):
            for name, built in (("plain", plain), ("flow control", limited)):
                first = tasks + number * ROUND_TASKS
                costs[name].append(await _pass_through(built, first, is_limited=built is limited))
            say(f"  without flow control: {costs['plain'][-1]}")
            say(f"  with flow control: {costs['flow control'][-1]}")
    both = {name: median(map(sum, each)) for name, each in costs.items()}
    details = {
        name: {
            "submission_cpu_ms": rounded(cost.submission for cost in each),
            "completion_cpu_ms": rounded(cost.completion for cost in each),
        }
        for name, each in costs.items()
    }
    ratio = both["flow control"] / both["plain"]
    return {"flow_control_cpu_ratio": Result(value=ratio, bar=RATIO_MAX, details=details)}


async def _prepare(built: TaskCluster, tasks: int, *, is_limited: bool) -> None:
    async with Client(built.urls) as client:
        if is_limited:
            # Set the concurrency limit to the total number of worker slots. The cluster then works
            # at its limit all the time, but still runs as many tasks at once as the cluster without
            # flow control.
            await client.set_limit(LIMIT, concurrency=built.slots)
            await client.set_queue("default", tenant_concurrency=2)
        await client.pause_queue("default")
    await built.ask("queue_up", first=0, count=tasks, batch=BATCH_TASKS, is_limited=is_limited)
    say(f"  {tasks:,} tasks wait")


async def _pass_through(built: TaskCluster, first: int, *, is_limited: bool) -> Cost:
    """Wait until no node is writing a snapshot, then submit and complete one round of tasks."""
    await built.snapshots_written()
    submitted = await built.ask(
        "queue_up", first=first, count=ROUND_TASKS, batch=1, is_limited=is_limited
    )
    completed = await built.ask("complete", count=ROUND_TASKS)
    costs = [done["cpu_ms_per_task"] for done in (submitted, completed)]
    return Cost(*[round(cost["leader"] + 2 * cost["follower"], 4) for cost in costs])


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    results = uvloop.run(measure(options.tasks, options.rounds))
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
