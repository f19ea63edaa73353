"""Measures what a timeout costs a backlog, and how long others wait for prefetched tasks.

`README.md` describes the figures and their targets.
"""

from __future__ import annotations

import argparse
import json
import logging
import sys
import time
from pathlib import Path
from statistics import median

from comparison import servers
from comparison.processes import (
    HOST,
    Processes,
    clean_up_on_sigterm,
    in_new_directory,
    virtual_environment,
)

from benchmarks.results import say
from quorate import BlockingClient, Submission
from quorate.base.compiled import INTERPRETED

BACKLOG = 10_000
BATCH = 500
WORKERS = 4
BURST = 40
POLL_SECONDS = 0.02


def drain_rate(client: BlockingClient, tasks: int, timeout: float | None) -> float:
    """Empty tasks a second."""
    client.pause_queue("default")
    for _ in range(0, tasks, BATCH):
        client.submit_many([Submission("empty", timeout=timeout)] * BATCH)
    completed = client.health()["completed_tasks"] + tasks
    client.resume_queue("default")
    started = time.monotonic()
    while client.health()["completed_tasks"] < completed:
        time.sleep(POLL_SECONDS)
    return tasks / (time.monotonic() - started)


def waits(client: BlockingClient) -> dict[str, float]:
    """How long an urgent task and a pause wait for one worker that has a backlog."""
    backlog = client.submit_many([Submission("nap")] * 200)
    backlog[80].result()
    submitted = time.time()
    urgent = client.submit("nap", priority="critical").result() - submitted
    client.pause_queue("default")
    paused = time.time()
    while any(client.tasks(status="processing")):
        time.sleep(POLL_SECONDS)
    last_start = max(task["result"] for task in client.tasks(type="nap", status="completed"))
    client.resume_queue("default")
    return {"urgent_seconds": urgent, "pause_seconds": max(0, last_start - paused)}


def burst_seconds(client: BlockingClient, tasks: int) -> float:
    started = time.monotonic()
    for handle in client.submit_many([Submission("nap")] * tasks):
        handle.result()
    return time.monotonic() - started


def turn(processes: Processes, python: Path, *, timeouts_first: bool) -> dict[str, float]:
    """All figures, on new nodes."""
    program, environment = [python, "-m", "quorate"], {INTERPRETED: "1"}
    nodes = servers.start_quorate(processes, program, environment)
    urls = ",".join(f"http://{HOST}:{node.port}" for node in nodes)
    worker = [*program, "worker", "real_work.naps", "--url", urls]
    with BlockingClient(urls) as client:
        processes.start("worker0", worker, environment)
        drain_rate(client, 2 * BATCH, None)
        timeouts = (30, None) if timeouts_first else (None, 30)
        rates = {timeout: drain_rate(client, BACKLOG, timeout) for timeout in timeouts}
        figures = {"drain": rates[None], "timeout_ratio": rates[30] / rates[None], **waits(client)}
        for number in range(1, WORKERS):
            processes.start(f"worker{number}", worker, environment)
        processes.wait_for("the workers", lambda: len(client.workers()) == WORKERS)
        burst_seconds(client, 4 * BURST)  # Each worker measures the type.
        return figures | {"burst_seconds": burst_seconds(client, BURST)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", type=virtual_environment, help="another version's venv")
    parser.add_argument("--rounds", type=int, default=10)
    options = parser.parse_args()
    clean_up_on_sigterm()
    logging.getLogger("quorate").setLevel(logging.ERROR)  # Each new cluster would cause a warning.
    pythons = {"quorate": Path(sys.executable)}
    if options.released:
        pythons["released"] = options.released / "bin" / "python"
    rounds: dict[str, dict[str, list[float]]] = {system: {} for system in pythons}
    for number in range(options.rounds):
        for system in [*pythons][:: -1 if number % 2 else 1]:
            with in_new_directory() as processes:
                figures = turn(processes, pythons[system], timeouts_first=number % 2 == 1)
            for name, value in figures.items():
                rounds[system].setdefault(name, []).append(round(value, 2))
            say(f"{system}: {', '.join(f'{name} {value:,.2f}' for name, value in figures.items())}")
    summary = {
        system: {
            name: {"median": median(values), "lowest": min(values), "highest": max(values)}
            for name, values in figures.items()
        }
        for system, figures in rounds.items()
    }
    print(json.dumps(summary, indent=1))


if __name__ == "__main__":
    main()
