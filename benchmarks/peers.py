"""Compares Quorate with RabbitMQ quorum queues and NATS JetStream, with three nodes each.

The systems run on this host and are measured alternately. `README.md` describes the workloads and
the settings.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from comparison import report, servers
from comparison.processes import BENCHMARKS, clean_up_on_sigterm, in_new_directory
from comparison.workloads import WORKLOADS, Figures

from benchmarks.results import say

# The program and the Python modules that each broker needs.
BROKERS = {
    "rabbitmq": ("rabbitmq-server", ("pika", "aio_pika")),
    "nats": ("nats-server", ("nats",)),
}


class Cluster(NamedTuple):
    """A running cluster, with the Python interpreter and module used to run its client."""

    nodes: list[servers.Node]
    directory: Path
    python: Path
    module: str


def main() -> None:
    options = parse_options()
    clean_up_on_sigterm()
    rounds: report.Rounds = {system: {} for system in options.systems}
    for system, results in measure(options):
        for workload, figures in results.items():
            rounds[system].setdefault(workload, []).append(figures)
        values = (f"{workload} {figures['value']:.1f}" for workload, figures in results.items())
        say(f"{system}: {', '.join(values)}")
    summary = report.summarize(rounds)
    print(json.dumps(summary) if options.json else report.markdown(summary))
    sys.exit(0 if all(target["met"] for target in summary["targets"]) else 1)


def parse_options() -> argparse.Namespace:
    systems = ["quorate", *BROKERS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=systems, default=systems)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=WORKLOADS)
    parser.add_argument(
        "--released", type=Path, metavar="VENV", help="also measure the Quorate installed in VENV"
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--waiting", type=int, default=200_000, help="tasks for `memory`")
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    parser.add_argument("--json", action="store_true", help="print JSON, including each round")
    options = parser.parse_args()
    for name in ("rounds", "waiting"):
        if (value := getattr(options, name)) < 1:
            parser.error(f"--{name} must be at least 1, not {value}")
    if options.released is not None:
        if not (options.released / "bin/quorate").exists():
            parser.error(f"--released: {options.released} has no bin/quorate")
        options.systems = [*options.systems, "released"]
    if options.quick:
        options.rounds, options.waiting = 1, 2_000
    if missing := list(find_missing(options.systems)):
        parser.exit(2, f"Install {' and '.join(missing)}, or choose other --systems.\n")
    return options


def find_missing(systems: list[str]) -> Iterator[str]:
    """Yield the missing dependencies of *systems*, with the commands that install them."""
    needs = [BROKERS[system] for system in systems if system in BROKERS]
    if programs := [program for program, _ in needs if not servers.find_program(program)]:
        yield f"{', '.join(programs)} (`apt-get install {' '.join(programs)}`)"
    if modules := [module for _, modules in needs for module in modules if not find_spec(module)]:
        yield f"{', '.join(modules)} (`pip install -e '.[peers]'`)"


def measure(options: argparse.Namespace) -> Iterator[tuple[str, dict[str, Figures]]]:
    """Run the timed workloads in rounds. Then measure memory once, on new nodes."""
    timed = {system: names for system in options.systems if (names := timed_for(system, options))}
    with ExitStack() as stack:
        kept = {}
        # Start RabbitMQ only once, because starting it takes as long as running its workloads.
        if "rabbitmq" in timed:
            kept["rabbitmq"] = nullcontext(stack.enter_context(running("rabbitmq", options)))
        for _ in range(options.rounds):
            for system, names in timed.items():
                with kept.get(system) or running(system, options) as cluster:
                    yield system, run_client(cluster, names, options)
    if "memory" in options.workloads:
        for system in options.systems:
            with running(system, options) as cluster:
                yield system, run_client(cluster, ["memory"], options)


def timed_for(system: str, options: argparse.Namespace) -> list[str]:
    skipped = {"memory"} if system == "quorate" else {"memory", "drain_default"}
    return [name for name in WORKLOADS if name in options.workloads and name not in skipped]


@contextmanager
def running(system: str, options: argparse.Namespace) -> Iterator[Cluster]:
    """Start a new cluster of *system*, and stop it when the context exits."""
    python = Path(sys.executable)
    if system == "released":
        system, python = "quorate", options.released.absolute() / "bin/python"
    with in_new_directory() as processes:
        if system == "rabbitmq":
            nodes = servers.start_rabbitmq(processes)
        elif system == "nats":
            nodes = servers.start_nats(processes)
        else:
            nodes = servers.start_quorate(processes, [python.with_name("quorate")])
        yield Cluster(nodes, processes.directory, python, f"comparison.{system}_queue")


def run_client(
    cluster: Cluster, names: list[str], options: argparse.Namespace
) -> dict[str, Figures]:
    """Run the workloads *names* in a new process, and return their results."""
    plan = {
        "module": cluster.module,
        "nodes": cluster.nodes,
        "names": names,
        "waiting": options.waiting,
        "scale": 0.05 if options.quick else 1,
    }
    with subprocess.Popen(
        [cluster.python, "-m", "comparison.workloads", json.dumps(plan)],
        cwd=cluster.directory,
        env={**os.environ, "PYTHONPATH": str(BENCHMARKS)},
        stdout=subprocess.PIPE,
        # Without its own process group, the client would get both Ctrl-C and the SIGTERM below.
        process_group=0,
    ) as client:
        try:
            output, _ = client.communicate()
        finally:
            client.terminate()  # The client then stops its workers.
            client.wait()
    if client.returncode != 0:
        raise RuntimeError(f"the client {cluster.module} exited with status {client.returncode}")
    return json.loads(output)


if __name__ == "__main__":
    main()
