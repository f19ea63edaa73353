"""Counts the functions and files involved in a task, from `POST /tasks` to its completion.

The client and the worker use the same follower. `README.md` defines the counts.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import time
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from comparison.processes import BENCHMARKS, HOST, clean_up_on_sigterm, in_new_directory
from comparison.servers import get, start_quorate

TASKS = 15
# The pause is long enough for a traced task to finish. It differs from the period of every timer in
# a node, so that no timer fires during every task.
PAUSE_SECONDS = 0.23
HANDLER = """
from {package} import task

@task("nothing")
async def nothing(context, text):
    pass
"""


class Call(NamedTuple):
    """One recorded event: a function call, or a return from `apply_entry`."""

    moment: float
    file: str
    name: str
    event: str


Trace = dict[str, list[Call]]  # The recorded calls of each process: follower, leader and worker.
# Maps (file, function name) to the first process that calls the function.
Functions = dict[tuple[str, str], str]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--source", type=Path, default=BENCHMARKS.parent, help="another checkout")
    parser.add_argument("--list", action="store_true", help="print the functions in call order")
    options = parser.parse_args()
    if not (options.source / "node/cli.py").exists():
        parser.error(f"--source must be a checkout of Quorate, not {options.source}")
    clean_up_on_sigterm()

    path = typical_path(trace_tasks(options.source.resolve()))
    if options.list:
        print_path(path)
    print(json.dumps(count(path)))


def trace_tasks(source: Path) -> list[Trace]:
    """Run tasks one at a time with the code in *source*, and return the calls of each task."""
    program = [sys.executable, BENCHMARKS / "comparison/traced.py", source]
    package = "quorate" if (source / "quorate").is_dir() else "node"
    with in_new_directory() as processes:
        directory = processes.directory
        (directory / "handler.py").write_text(HANDLER.format(package=package))
        environment = {"QUORATE_INTERPRETED": 1, "PYTHONPATH": f"{source}{os.pathsep}{directory}"}
        leader, follower, _ = start_quorate(processes, program, environment)
        command = [*program, "worker", "handler", "--url", f"http://{HOST}:{follower.port}"]
        worker = processes.start("worker", command, environment)
        pids = {"follower": follower.pid, "leader": leader.pid, "worker": worker}
        with closing(HTTPConnection(HOST, follower.port)) as connection:
            run_task(connection)  # A warm-up task ensures that the worker is connected.
            for pid in pids.values():
                os.kill(pid, signal.SIGUSR2)
            starts = [run_task(connection) for _ in range(TASKS + 1)]
        trace = {}
        for process, pid in pids.items():
            os.kill(pid, signal.SIGUSR2)
            rows = processes.wait_for(process, (directory / f"{pid}.calls").read_text)
            trace[process] = [Call(*row) for row in json.loads(rows)]
    return [until_completion(trace, start) for start in starts[1:]]


def run_task(connection: HTTPConnection) -> float:
    """Submit a task, wait for its completion, and return its submission time."""
    time.sleep(PAUSE_SECONDS / 4)  # Let the node finish handling the previous request.
    start = time.monotonic()
    body = json.dumps({"type": "nothing", "data": "x" * 100}).encode()
    connection.request("POST", "/tasks", body, {"Content-Type": "application/json"})
    submitted = json.load(connection.getresponse())
    time.sleep(PAUSE_SECONDS)
    task = get(connection.port, f"/tasks/{submitted['id']}?wait=30")
    assert task["status"] == "completed", task
    return start


def until_completion(trace: Trace, start: float) -> Trace:
    """The calls from *start* until the follower has applied the entry that completes a task."""
    later = (call for call in trace["follower"] if call.moment >= start)
    next(call for call in later if call.name == "complete" and call.file.startswith("cluster/"))
    end = next(call.moment for call in later if call.event == "return")
    return {
        process: [call for call in calls if start <= call.moment < end]
        for process, calls in trace.items()
    }


def typical_path(traces: list[Trace]) -> Functions:
    """Rank the tasks' call paths by how often they revisit a file, and return the median path.

    The path includes only functions that ran for every task, which excludes timers and heartbeats.
    """
    paths: list[Functions] = [{} for _ in traces]
    for process in traces[0]:
        called = [[(call.file, call.name) for call in trace[process]] for trace in traces]
        always = set.intersection(*map(set, called))
        for path, functions in zip(paths, called, strict=True):
            for function in functions:
                if function in always:
                    path.setdefault(function, process)
    return sorted(paths, key=lambda path: count(path)["returns"])[len(paths) // 2]


def count(path: Functions) -> dict[str, object]:
    visits = [file for file, _ in groupby(file for file, _ in path)]
    files = sorted(set(visits))
    return {
        "functions": len(path),
        "files": len(files),
        "changes": len(visits) - 1,
        "returns": len(visits) - len(files),
        "files_by_folder": Counter("/".join(Path(file).parent.parts[:2]) for file in files),
    }


def print_path(path: Functions) -> None:
    """Print the path, one line per visit to a file. An arrow marks a file visited before."""
    seen = set()
    for file, group in groupby(path, key=lambda function: function[0]):
        functions = list(group)
        names = ", ".join(name for _, name in functions)
        print(f"{path[functions[0]]:8} {'<-' if file in seen else '  '} {file}: {names}")
        seen.add(file)


if __name__ == "__main__":
    main()
