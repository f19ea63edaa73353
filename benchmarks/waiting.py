"""Compare how fast one worker runs async tasks that wait 100 ms, beside Taskiq and Repid.

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import time
from contextlib import chdir
from statistics import median

from comparison import task_log
from comparison.processes import (
    BENCHMARKS,
    HOST,
    Processes,
    clean_up_on_sigterm,
    in_new_directory,
)
from comparison.servers import start_quorate, start_redis

from benchmarks.results import Result, Results, rounded, say

SYSTEMS = ("quorate", "taskiq", "repid")
PROGRAM = [sys.executable, "-m", "comparison.waiting_tasks"]
TASKS = {"": 2_500, "1000": 12_000}  # By slots. The first has each system's defaults.
SETTLE_SECONDS = 0.3  # For the last acknowledgements.


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    rounds = parser.parse_args().rounds
    if rounds < 1:
        parser.error(f"--rounds must be at least 1, not {rounds}")
    clean_up_on_sigterm()
    with in_new_directory() as processes, chdir(processes.directory):
        rates = measure(processes, rounds)
    print(json.dumps({key: one.report() for key, one in summarize(rates).items()}, indent=2))


def measure(processes: Processes, rounds: int) -> dict[str, dict[str, list[float]]]:
    """The tasks a second in each round, by slots and system. The systems take turns."""
    nodes = start_quorate(processes, [sys.executable, "-m", "quorate"])
    (redis,) = start_redis(processes, syncs=None)
    urls = dict.fromkeys(SYSTEMS, f"redis://{HOST}:{redis.port}")
    urls["quorate"] = ",".join(f"http://{HOST}:{node.port}" for node in nodes)
    rates: dict[str, dict[str, list[float]]] = {slots: {s: [] for s in SYSTEMS} for slots in TASKS}
    for number in range(rounds):
        for slots, of_slots in rates.items():
            for system in SYSTEMS[:: -1 if number % 2 else 1]:
                variables = {"SYSTEM": system, "SLOTS": slots, "SERVER_URL": urls[system]}
                of_slots[system].append(drain(processes, variables, TASKS[slots]))
                say(f"{system}, {slots or 'default'} slots: {of_slots[system][-1]:,.0f} a second")
    return rates


def drain(processes: Processes, variables: dict[str, str], tasks: int) -> float:
    """Run a backlog, and return the rate without its first and its last tenth."""
    task_log.clear()
    environment = os.environ | variables | {"PYTHONPATH": str(BENCHMARKS)}
    subprocess.run([*PROGRAM, "fill", str(tasks)], env=environment, check=True)
    with Processes(processes.directory) as worker:
        worker.start("worker", [*PROGRAM, "work"], variables, stop_with=signal.SIGTERM)
        worker.wait_for("the backlog", lambda: task_log.count() >= tasks)
        time.sleep(SETTLE_SECONDS)
    ends = sorted(task_log.start_times().values())[tasks // 10 : -(tasks // 10)]
    return (len(ends) - 1) / (ends[-1] - ends[0])


def summarize(rates: dict[str, dict[str, list[float]]]) -> Results:
    def ratio(slots: str, peers: tuple[str, ...], bar: float) -> Result:
        fastest = map(max, zip(*(rates[slots][peer] for peer in peers), strict=True))
        ratios = [own / peer for own, peer in zip(rates[slots]["quorate"], fastest, strict=True)]
        medians = {system: round(median(values)) for system, values in rates[slots].items()}
        details = {"tasks_a_second": medians, "rounds": rounded(ratios)}
        return Result(value=median(ratios), bar=bar, is_floor=True, details=details)

    return {
        "default_ratio_to_taskiq": ratio("", ("taskiq",), 1.3),
        "thousand_slots_ratio_to_the_faster": ratio("1000", ("taskiq", "repid"), 2),
    }


if __name__ == "__main__":
    main()
