"""Runs one Celery application on Quorate, on RabbitMQ quorum queues and on Redis, alternately."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

from comparison import servers
from comparison.processes import (
    BENCHMARKS,
    HOST,
    Processes,
    clean_up_on_sigterm,
    cpu_seconds,
    in_new_directory,
)
from results import say

PROGRAMS = {"rabbitmq": "rabbitmq-server", "redis-sync": "redis-server", "redis": "redis-server"}
TARGETS = {"rabbitmq": 1.0, "redis-sync": 0.7}  # Quorate's rate, divided by that of the system.
PRODUCERS = (1, 4)
PROCESSES = 8  # Of the one worker.
APP = "comparison.celery_app"

Figures = dict[str, float]


class System(NamedTuple):
    nodes: list[servers.Node]
    worker: int
    environment: dict[str, str]


def main() -> None:
    options = parse_options()
    clean_up_on_sigterm()
    rounds: dict[tuple[int, str], list[Figures]] = defaultdict(list)
    with ExitStack() as stack:
        systems = {
            name: start(name, stack.enter_context(in_new_directory())) for name in options.systems
        }
        for system in systems.values():
            measure(system, max(PRODUCERS), 200)  # Until all processes have connected.
        for producers in PRODUCERS * options.rounds:
            for name, system in systems.items():
                rounds[producers, name].append(measure(system, producers, options.tasks))
                say(f"{name}, {producers} producing: {json.dumps(rounds[producers, name][-1])}")
    sys.exit(0 if report(rounds) else 1)


def parse_options() -> argparse.Namespace:
    systems = ["quorate", *PROGRAMS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=systems, default=systems)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--tasks", type=int, default=1_000, help="in each measurement")
    options = parser.parse_args()
    if options.rounds < 1 or options.tasks < 1 or options.tasks % max(PRODUCERS):
        parser.error(f"--rounds must be positive, and --tasks a multiple of {max(PRODUCERS)}")
    require_programs(parser, options.systems)
    return options


def require_programs(parser: argparse.ArgumentParser, systems: Iterable[str]) -> None:
    for name in PROGRAMS.keys() & systems:
        if not servers.find_program(PROGRAMS[name]):
            parser.exit(2, f"Install {PROGRAMS[name]} for the system {name}.\n")


def start(name: str, processes: Processes) -> System:
    """Start the servers and a worker. Clients connect to the leader."""
    settings: dict[str, object] = {}
    if name == "quorate":
        nodes = servers.start_quorate(processes, [Path(sys.executable).with_name("quorate")])
        broker = backend = f"quorate://{HOST}:{nodes[0].port}"
    elif name == "rabbitmq":
        nodes = servers.start_rabbitmq(processes)
        broker, backend = f"amqp://{HOST}:{nodes[0].port}", "rpc://"
        settings["task_default_queue_type"] = "quorum"
        settings["broker_transport_options"] = {"confirm_publish": True}
    else:
        nodes = servers.start_redis(processes, syncs="always" if name == "redis-sync" else None)
        broker = backend = f"redis://{HOST}:{nodes[0].port}"
    settings |= {"broker_url": broker, "result_backend": backend}
    environment = {"CELERY_SETTINGS": json.dumps(settings), "PYTHONPATH": str(BENCHMARKS)}
    command = [sys.executable, "-m", "celery", "-A", APP, "worker", "--concurrency", PROCESSES]
    return System(nodes, processes.start("worker", command, environment), environment)


def run_app(system: System, *arguments: object) -> Figures:
    command = [sys.executable, "-m", APP, *map(str, arguments)]
    return json.loads(subprocess.check_output(command, env=os.environ | system.environment))


def measure(system: System, producers: int, tasks: int) -> Figures:
    """The rate, and each part's microseconds of processor time for a task."""

    def used() -> Figures:
        of_servers = sum(cpu_seconds(node.pid) for node in system.nodes)
        return {"worker": cpu_seconds(system.worker), "servers": of_servers}

    before = used()
    found = run_app(system, "rate", producers, tasks)
    seconds = {"producers": found["cpu_seconds"]}
    seconds |= {part: after - before[part] for part, after in used().items()}
    micros = {f"{part}_us": round(each / tasks * 1e6) for part, each in seconds.items()}
    return {"rate": round(tasks / found["seconds"]), **micros}


def report(rounds: dict[tuple[int, str], list[Figures]]) -> bool:
    """Print the medians, and return whether all targets are met."""
    print("| producers | system | tasks/s | producers µs | worker µs | servers µs | Quorate ÷ it |")
    print("|---" * 7 + "|")
    are_met = True
    for (producers, name), found in rounds.items():
        cells = [f"{median(each[key] for each in found):,.0f}" for key in found[0]]
        verdict = ""
        if name != "quorate" and (ours := rounds.get((producers, "quorate"))):
            ratio = median(a["rate"] / b["rate"] for a, b in zip(ours, found, strict=True))
            is_met = ratio >= TARGETS.get(name, 0)
            verdict = f"{ratio:.2f}" + ("" if is_met else f" (target: {TARGETS[name]})")
            are_met &= is_met
        print(f"| {producers} | {name} | {' | '.join(cells)} | {verdict} |")
    return are_met


if __name__ == "__main__":
    main()
