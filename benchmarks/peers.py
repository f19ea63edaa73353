"""Compares Quorate with RabbitMQ, NATS, Celery, Dramatiq and Procrastinate.

The systems run on this host and are measured alternately. `README.md` describes the workloads and
the settings.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from comparison import report, servers
from comparison.processes import (
    BENCHMARKS,
    HOST,
    clean_up_on_sigterm,
    in_new_directory,
    virtual_environment,
)
from comparison.workloads import WORKLOADS, Figures

from benchmarks import postgres
from benchmarks.results import say
from quorate.base.compiled import INTERPRETED

TURN_SECONDS_MAX = 180  # For the workloads of one system in one round.


class System(NamedTuple):
    client: str  # The file `comparison/CLIENT_queue.py`.
    workloads: Collection[str] = WORKLOADS
    program: str | None = None  # The server that must be installed.
    modules: tuple[str, ...] = ()
    option: str | None = None  # For Quorate, the option that names its virtual environment.


FRAMEWORKS = (*report.COLUMNS, "single", "typed_single", "typed_processes", "typed_drain")
BROKERS = tuple(name for name in WORKLOADS if name not in ("result", "live_follower"))
REDIS = ("redis", "hiredis")  # Without hiredis, redis-py silently uses a slower parser.
SYSTEMS = {
    "quorate": System("quorate", option="installed"),
    "released": System("quorate", option="released"),
    "floor": System("floor", ("single",)),
    "rabbitmq": System("rabbitmq", BROKERS, "rabbitmq-server", ("pika", "aio_pika")),
    "tuned": System("tuned", option="compiled"),
    "released-tuned": System("tuned", option="released"),
    "nats": System("nats", BROKERS, "nats-server", ("nats",)),
    "celery": System("celery", FRAMEWORKS, "redis-server", ("celery", *REDIS)),
    "dramatiq": System("dramatiq", FRAMEWORKS, "redis-server", ("dramatiq", *REDIS)),
    "procrastinate": System("procrastinate", FRAMEWORKS, "postgres", ("procrastinate",)),
}


class Cluster(NamedTuple):
    """Running servers, and what their client needs."""

    nodes: list[servers.Node]
    directory: Path
    python: Path
    module: str
    environment: dict[str, str]


class Comparison:
    """Collects the figures. A system that fails keeps those that it has, and is not tried again."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.rounds: report.Rounds = {}
        self.titles: dict[str, str] = {}
        self.failed: list[str] = []
        self._options = options

    def measure(self) -> None:
        """Run the timed workloads in rounds. Then measure memory once, on new nodes."""
        options = self._options
        deadline = time.monotonic() + 60 * options.minutes
        timed = set(options.workloads) - {"memory"}
        with ExitStack() as stack:
            kept = {}
            # Quorate gets new nodes for each turn: they would archive tasks in the others' turns.
            for system in options.systems:
                if timed and SYSTEMS[system].program:
                    with self._surviving(system):
                        kept[system] = stack.enter_context(running(system, options))
            for number in range(1, options.rounds + 1):
                began = time.monotonic()
                for system in options.systems[:: 1 if number % 2 else -1]:
                    self._take_turn(system, timed, kept.get(system))
                seconds = time.monotonic() - began
                say(f"round {number} took {seconds:.0f} s")
                if number < options.rounds and time.monotonic() + seconds > deadline:
                    say(f"another round would exceed --minutes {options.minutes:g}")
                    break
        if "memory" in options.workloads:
            for system in options.systems:
                self._take_turn(system, {"memory"}, None)

    def _take_turn(self, system: str, wanted: set[str], cluster: Cluster | None) -> None:
        names = [name for name in WORKLOADS if name in wanted and name in SYSTEMS[system].workloads]
        if not names or system in self.failed:
            return
        with self._surviving(system), ExitStack() as stack:
            cluster = cluster or stack.enter_context(running(system, self._options))
            for title, workload, figures in run_client(cluster, names, self._options):
                self.titles[system] = title
                self.rounds.setdefault(system, {}).setdefault(workload, []).append(figures)
                say(f"{system}, {workload}: {figures['value']:,.1f}")

    @contextmanager
    def _surviving(self, system: str) -> Iterator[None]:
        try:
            yield
        except Exception:  # noqa: BLE001 - The other systems are still worth measuring.
            say(f"{system} has failed:\n{traceback.format_exc()}")
            self.failed.append(system)


def main() -> None:
    options = parse_options()
    clean_up_on_sigterm()
    comparison = Comparison(options)
    try:
        with ExitStack() as stack:
            if "quorate" in options.systems and options.installed is None:
                options.installed = install(stack.enter_context(in_new_directory()).directory)
            comparison.measure()
    finally:  # Also after Ctrl-C.
        summary = report.summarize(comparison.rounds)
        print(json.dumps(summary) if options.json else report.markdown(summary, comparison.titles))
    if comparison.failed:
        sys.exit(f"failed: {', '.join(comparison.failed)}")
    sys.exit(0 if all(target["met"] for target in summary["targets"]) else 1)


def parse_options() -> argparse.Namespace:
    systems = [name for name in SYSTEMS if name not in report.RELEASED.values()]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=systems, default=systems)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(report.COLUMNS))
    venv = {"type": virtual_environment, "metavar": "VENV"}
    parser.add_argument(
        "--installed", **venv, help="for `quorate` (default: a new one, with `pip install .`)"
    )
    parser.add_argument(
        "--compiled", **venv, default=Path(sys.prefix), help="for `tuned` (default: this one)"
    )
    parser.add_argument("--released", **venv, help="also measure both with the Quorate in VENV")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--minutes", type=float, default=15, help="drop rounds that do not fit")
    parser.add_argument("--waiting", type=int, default=200_000, help="tasks for `memory`")
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    parser.add_argument("--json", action="store_true", help="print JSON, including each round")
    options = parser.parse_args()
    for name in ("rounds", "waiting"):
        if (value := getattr(options, name)) < 1:
            parser.error(f"--{name} must be at least 1, not {value}")
    if options.released is not None:
        released = [report.RELEASED[name] for name in options.systems if name in report.RELEASED]
        options.systems = [name for name in SYSTEMS if name in {*options.systems, *released}]
    if options.quick:
        options.rounds, options.waiting = 1, 2_000
    if missing := list(find_missing(options.systems)):
        parser.exit(2, f"Install {' and '.join(missing)}, or choose other --systems.\n")
    return options


def install(venv: Path) -> Path:
    """Install this repository into the new environment *venv*, as the README says."""
    say("installing Quorate")
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    pip = [venv / "bin/python", "-m", "pip", "install", "--quiet", BENCHMARKS.parent]
    subprocess.run(pip, check=True, stdout=sys.stderr)
    return venv


def find_missing(systems: list[str]) -> Iterator[str]:
    """Yield the missing dependencies of *systems*."""
    for program in sorted({SYSTEMS[system].program for system in systems} - {None}):
        if not (postgres.programs() if program == "postgres" else servers.find_program(program)):
            yield program
    needed = {module for system in systems for module in SYSTEMS[system].modules}
    if modules := sorted(module for module in needed if not find_spec(module)):
        yield f"{', '.join(modules)} (`pip install -e '.[peers]'`)"


@contextmanager
def running(system: str, options: argparse.Namespace) -> Iterator[Cluster]:
    """Start new servers for *system*, and stop them when the context exits."""
    client, _, program, _, option = SYSTEMS[system]
    python = getattr(options, option) / "bin/python" if option else Path(sys.executable)
    # A compiled installation can so stand in for that of `pip install`.
    environment = {INTERPRETED: "1"} if client == "quorate" else {}
    with in_new_directory() as processes:
        match program or client:
            case "floor":
                nodes = servers.start_floor(processes)
            case "rabbitmq-server":
                nodes = servers.start_rabbitmq(processes)
            case "nats-server":
                nodes = servers.start_nats(processes)
            case "redis-server":
                nodes = servers.start_redis(processes, syncs="everysec")
                environment["SERVER_URL"] = f"redis://{HOST}:{nodes[0].port}"
            case "postgres":
                nodes, environment["SERVER_URL"] = servers.start_postgres(processes)
            case _:
                nodes = servers.start_quorate(processes, [python.with_name("quorate")], environment)
        yield Cluster(nodes, processes.directory, python, f"comparison.{client}_queue", environment)


def run_client(
    cluster: Cluster, names: list[str], options: argparse.Namespace
) -> Iterator[tuple[str, str, Figures]]:
    """Run workloads in a new process. Yields the system's title, a workload and its figures."""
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
        env={**os.environ, **cluster.environment, "PYTHONPATH": str(BENCHMARKS)},
        stdout=subprocess.PIPE,
        # Without its own process group, the client would get both Ctrl-C and the SIGTERM below.
        process_group=0,
    ) as client:
        watchdog = threading.Timer(TURN_SECONDS_MAX, client.terminate)
        if "memory" not in names:
            watchdog.start()
        try:
            yield from map(json.loads, client.stdout)
            client.wait()
        finally:
            watchdog.cancel()
            client.terminate()  # The client then stops its workers.
            client.wait()
    if client.returncode != 0:
        raise RuntimeError(f"the client {cluster.module} exited with status {client.returncode}")


if __name__ == "__main__":
    main()
