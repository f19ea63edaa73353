"""Prints where the time of one whole task goes: in the client, the nodes and the worker.

The nodes and workers run `comparison/marks.py`, which notes when some functions are called.
"""

from __future__ import annotations

import argparse
import sys
import time
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import chdir, closing
from statistics import median

from comparison import marks, quorate_queue, servers, task_log
from comparison.processes import clean_up_on_sigterm, in_new_directory
from comparison.workloads import START_INTERVAL_SECONDS, Workloads

from quorate.base.compiled import INTERPRETED

PROGRAM = [sys.executable, "-m", marks.__name__]
# Each stage ends at the next mark of this name in this role.
STAGES = (
    ("client", "builds and sends the request", "leader", "request"),
    ("leader", "checks it, and makes a command", "leader", "proposal"),
    ("leader", "appends the entry, and sends it", "follower", "frame"),
    ("follower", "appends it", "follower", "write"),
    ("follower", "syncs it", "follower", "write ended"),
    ("follower", "acknowledges it", "leader", "frame"),
    ("leader", "commits it, after its own sync", "leader", "apply"),
    ("leader", "applies it: stores and leases the task", "leader", "apply ended"),
    ("leader", "sends the lease", "worker", "lease"),
    ("worker", "starts the handler on a thread", "worker", "handler"),
    ("worker", "sends the result", "leader", "request"),
    ("all nodes", "commit the result", "leader", "apply ended"),
)


class Queue(quorate_queue.Queue):
    def worker_command(self, _number: int, _workload: str) -> list[object]:
        return [*PROGRAM, "worker", quorate_queue.__name__, "--url", self.urls[0]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=250)
    options = parser.parse_args()
    if options.tasks < 1:
        parser.error(f"--tasks must be at least 1, not {options.tasks}")
    clean_up_on_sigterm()
    begins, times = measure(options.tasks)
    columns = zip(*(durations(began, times) for began in begins), strict=False)
    print("| who | does | µs |\n|---|---|---|")
    for (who, what, *_), seconds in zip(STAGES, columns, strict=True):
        print(f"| {who} | {what} | {median(seconds) * 1e6:,.0f} |")


def measure(tasks: int) -> tuple[list[float], dict[tuple[str, str], list[float]]]:
    """When each submission began, and the times of each role's marks."""
    begins = []
    with in_new_directory() as processes, chdir(processes.directory):
        nodes = servers.start_quorate(processes, PROGRAM, {INTERPRETED: "1"})
        pids, queue = [node.pid for node in nodes], Queue([node.port for node in nodes])
        workloads = Workloads(queue, pids, waiting=0, scale=0.5)
        queue.connect()
        with closing(queue), workloads.beside_workers():
            for number in range(tasks):
                begins.append(time.monotonic())
                queue.send(number)
                time.sleep(START_INTERVAL_SECONDS)
            queue.send_and_wait(tasks)  # The last task's marks are now complete.
            roles = {"leader": pids[:1], "follower": pids[1:], "worker": workloads.workers}
        times = {("worker", "handler"): list(task_log.start_times().values())}
        for role, own in roles.items():
            for name, moment in (each for pid in own for each in marks.read(pid)):
                times.setdefault((role, name), []).append(moment)
    return begins, {key: sorted(each) for key, each in times.items()}


def durations(began: float, times: dict[tuple[str, str], list[float]]) -> Iterator[float]:
    for *_, role, name in STAGES:
        moments = times[role, name]
        ended = moments[min(bisect_left(moments, began), len(moments) - 1)]
        yield ended - began
        began = ended


if __name__ == "__main__":
    main()
