"""Measures how much snapshots of a million waiting tasks slow down the workers.

The snapshots become due on all three nodes at the same time, which is the worst case.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable
from contextlib import chdir
from pathlib import Path
from typing import NamedTuple

from comparison import task_log
from comparison.processes import HOST, children, clean_up_on_sigterm, in_new_directory
from comparison.servers import Node, start_quorate
from comparison.tuned_queue import Queue
from comparison.workloads import fill, workers

from benchmarks.results import Result, say
from quorate import BlockingClient

# The nodes' `--snapshot-bytes` is set to this value times the number of tasks. That is high enough
# to prevent a snapshot while the tasks are being submitted.
LOG_BYTES_A_TASK = 300
PADDING = "x" * 500_000
SAMPLE_SECONDS = 0.05
BASELINE_SECONDS = 5
SNAPSHOT_SECONDS_MAX = 45


class Sample(NamedTuple):
    """The throughput during one short interval while the workers drain the queue."""

    seconds: float
    tasks: int
    writers: int  # How many nodes were writing a snapshot.


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=1_000_000)
    tasks = parser.parse_args().tasks
    if tasks < 1:
        parser.error(f"--tasks must be at least 1, not {tasks}")
    clean_up_on_sigterm()
    with in_new_directory() as processes, chdir(processes.directory):
        limit = {"QUORATE_SNAPSHOT_BYTES": tasks * LOG_BYTES_A_TASK}
        nodes = start_quorate(processes, [sys.executable, "-m", "quorate"], limit)
        result = summarize(measure(nodes, tasks)).report()
    print(json.dumps({"drain_ratio_during_snapshots": result}))
    sys.exit(0 if result["met"] else 1)


def measure(nodes: list[Node], tasks: int) -> list[Sample]:
    """Sample the workers' throughput before, during and after the snapshots."""
    queue = Queue([node.port for node in nodes])
    queue.connect()
    say(f"submitting {tasks:,} tasks")
    fill(queue, tasks)
    queue.close()
    say("draining")
    with workers(queue, "drain"):
        time.sleep(1)  # The second worker may still be starting.
        samples = sample(nodes, tasks, BASELINE_SECONDS)
        if count_writers(nodes) or count_finished():
            raise RuntimeError("a snapshot began too early: increase --tasks or LOG_BYTES_A_TASK")
        make_snapshots_due(nodes)
        samples += sample(
            nodes, tasks, SNAPSHOT_SECONDS_MAX, until=lambda: count_finished() == len(nodes)
        )
        return samples + sample(nodes, tasks, BASELINE_SECONDS)


def make_snapshots_due(nodes: list[Node]) -> None:
    """Submit large tasks that no worker takes, until the log's size triggers a snapshot."""
    with BlockingClient(f"http://{HOST}:{nodes[0].port}") as client:
        while not count_writers(nodes) and not count_finished():
            client.submit("benchmark.padding", PADDING)


def sample(
    nodes: list[Node], tasks: int, seconds: float, *, until: Callable[[], bool] = lambda: False
) -> list[Sample]:
    """Take samples for *seconds*, or until all *tasks* have started."""
    samples = []
    moment, count = time.monotonic(), task_log.count()
    end = moment + seconds
    while moment < end and count < tasks and not until():
        time.sleep(SAMPLE_SECONDS)
        now, started = time.monotonic(), task_log.count()
        samples.append(Sample(now - moment, started - count, count_writers(nodes)))
        moment, count = now, started
    return samples


def count_writers(nodes: list[Node]) -> int:
    return sum(bool(children(node.pid)) for node in nodes)


def count_finished() -> int:
    """How many nodes have a snapshot."""
    return len({path.parent for path in Path().glob("*/*.snapshot")})


def summarize(samples: list[Sample]) -> Result:
    during = [each for each in samples if each.writers]
    without = [each for each in samples if not each.writers]
    if not during or not without:
        sys.exit("The queue drained too quickly to compare throughput. Increase --tasks.")
    details = {
        "during_per_second": round(rate(during)),
        "without_per_second": round(rate(without)),
        "snapshots_s": round(sum(each.seconds for each in during), 1),
        "snapshots_finished": count_finished(),
        "writers_max": max(each.writers for each in during),
    }
    return Result(value=rate(during) / rate(without), bar=0.8, is_floor=True, details=details)


def rate(samples: list[Sample]) -> float:
    return sum(each.tasks for each in samples) / sum(each.seconds for each in samples)


if __name__ == "__main__":
    main()
