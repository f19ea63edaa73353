"""Compares Quorate with Dramatiq, Celery and a bare loop, on tasks that use a database or HTTP.

One worker drains a backlog. The database and the HTTP server count what has been done.
`README.md` describes the workloads and the settings.
"""

from __future__ import annotations

import argparse
import json
import logging
import secrets
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from importlib.util import find_spec
from os import environ
from pathlib import Path
from statistics import median
from typing import Any

import psycopg
from comparison import servers
from comparison.processes import (
    BENCHMARKS,
    HOST,
    Processes,
    clean_up_on_sigterm,
    cpu_seconds,
    in_new_directory,
)
from comparison.report import Rounds, summarize, table
from real_work.systems import CONCURRENCY, SYSTEMS, on_quorate

from benchmarks.host import free_ports
from benchmarks.postgres import postgres
from benchmarks.results import say

# The size of each backlog. Its first and its last twentieth are not measured.
WORKLOADS = {
    "django": 3_000,
    "django_timeout": 3_000,
    "django_pool": 3_000,
    "django_default": 3_000,
    "sqlalchemy": 2_000,
    "http": 1_500,
}
TARGETS = {
    ("django", "dramatiq"): 1.2,
    ("django_pool", "dramatiq"): 1.2,
    ("django_timeout", "celery"): 1.8,
    ("django_default", "celery-without-results"): 6.0,
    ("django_default", "dramatiq-without-results"): 6.0,
    ("sqlalchemy", "dramatiq"): 1.0,
    ("http", "dramatiq"): 1.0,
}
OURS = {"quorate", "released"}
WARM_UP_SECONDS_MAX = 1.0
MEASURED_SECONDS_MAX = 2.0
POLL_SECONDS = 0.05
REUSED_CONNECTIONS_MAX = 4 * CONCURRENCY  # Each of Celery's processes may have a pool of four.


class Receivers:
    """The database and the HTTP server that the tasks use."""

    def __init__(self, processes: Processes) -> None:
        port, self._http_port = free_ports(2)
        url = processes.enter_context(postgres(port, "--fsync=off", password=secrets.token_hex()))
        self._database = processes.enter_context(
            psycopg.connect(url.replace("+psycopg", ""), autocommit=True)
        )
        self._urls = {"DATABASE_URL": url, "RECEIVER_URL": f"http://{HOST}:{self._http_port}/"}
        processes.start("receiver", [sys.executable, "-m", "real_work.receiver", self._http_port])
        variables = {"PYTHONPATH": str(BENCHMARKS), "QUORATE_URL": f"http://{HOST}"}
        subprocess.run(
            [sys.executable, "-m", "django", "migrate", "--run-syncdb", "--verbosity=0"],
            env={**environ, **self.environment("django"), **variables},
            check=True,
        )
        self._database.execute("ALTER TABLE shop_order ADD backend int DEFAULT pg_backend_pid()")
        processes.wait_for("the receiver", lambda: self.count("http") == 0)

    def environment(self, workload: str) -> dict[str, str]:
        variables = {**self._urls, "WORKLOAD": workload, "no_proxy": HOST}
        if workload.startswith("django"):
            variables["DJANGO_SETTINGS_MODULE"] = "real_work.shop.settings"
        return variables

    def count(self, workload: str) -> int:
        """How many requests or rows have arrived so far."""
        if workload == "http":
            return servers.get(self._http_port, "/")
        return self._database.execute("SELECT max(id) FROM shop_order").fetchone()[0] or 0

    def check_connections(self, system: str, workload: str, first: int) -> None:
        """Exit unless the rows after *first* came over as many connections as *workload* says."""
        rows, connections = self._database.execute(
            "SELECT count(*), count(DISTINCT backend) FROM shop_order WHERE id > %s", [first]
        ).fetchone()
        is_fair = (
            connections == rows
            if workload == "django_default" and system not in OURS
            else connections <= REUSED_CONNECTIONS_MAX
        )
        if not is_fair:
            sys.exit(f"{system}, {workload}: {rows} tasks used {connections} database connections")


def drain(system: str, workload: str, receivers: Receivers, scale: float) -> dict[str, float]:
    """Return the tasks a second, and the processor time for a task."""
    tasks = round(WORKLOADS[workload] * scale)
    with in_new_directory() as processes:
        nodes, command, variables, python = SYSTEMS[system](processes, workload, tasks)
        first = receivers.count(workload)
        variables |= receivers.environment(workload)
        worker = processes.start("worker", [python, "-m", *command], variables)
        processes.wait_for("the first task", lambda: receivers.count(workload) > first)

        def reading(at_tasks: float, seconds_max: float) -> tuple[float, ...]:
            deadline = time.monotonic() + seconds_max * scale
            while True:
                time.sleep(POLL_SECONDS * scale)
                done, now = receivers.count(workload) - first, time.monotonic()
                if done >= at_tasks or now > deadline:
                    return done, now, cpu_seconds(worker), sum(cpu_seconds(n.pid) for n in nodes)

        before = reading(0.05 * tasks, WARM_UP_SECONDS_MAX)
        after = reading(0.95 * tasks, MEASURED_SECONDS_MAX)
    if workload != "http":
        receivers.check_connections(system, workload, first)
    done, seconds, of_worker, of_servers = (b - a for a, b in zip(before, after, strict=True))
    return {
        "value": done / seconds,
        "cpu_us_worker": of_worker * 1e6 / max(done, 1),
        "cpu_us_servers": of_servers * 1e6 / max(done, 1),
    }


def ratios(rounds: Rounds) -> Iterator[dict[str, Any]]:
    """Quorate's rate, and its worker's time, divided by those of each other system in the round."""
    for workload, ours in rounds.get("quorate", {}).items():
        for other in (each for each in rounds if each != "quorate"):
            pairs = list(zip(ours, rounds[other][workload], strict=True))
            found = [a["value"] / max(b["value"], 1) for a, b in pairs]
            picks = {"median": median(found), "lowest": min(found), "highest": max(found)}
            shown = {name: round(value, 2) for name, value in picks.items()}
            times = (a["cpu_us_worker"] / max(b["cpu_us_worker"], 1) for a, b in pairs)
            shown["worker's CPU"] = round(median(times), 2)
            target = TARGETS.get((workload, other))
            yield {"workload": workload, "ratio to": other, **shown, "target": target}


def markdown(summary: dict[str, Any]) -> Iterator[str]:
    """A table for each figure, and one with the ratios."""
    medians = summary["medians"]
    titles = {
        "value": "tasks a second",
        "cpu_us_worker": "CPU µs a task: worker",
        "cpu_us_servers": "CPU µs a task: servers",
    }
    for figure, title in titles.items():
        rows = [
            [system, *(f"{figures[figure]:,.0f}" for figures in workloads.values())]
            for system, workloads in medians.items()
        ]
        yield table([title, *next(iter(medians.values()))], rows)
    if found := summary["ratios"]:
        yield table([*found[0]], [[str(cell or "") for cell in row.values()] for row in found])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--released", type=Path, metavar="VENV", help="also this other version")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    parser.add_argument("--json", action="store_true", help="print JSON, including each round")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error(f"--rounds must be at least 1, not {options.rounds}")
    uses_redis = not {*OURS, "loop"}.issuperset(options.systems)
    if uses_redis and not (options.quick or find_spec("hiredis")):  # Or redis-py would be slower.
        parser.exit(2, "Install hiredis (`pip install -e '.[peers]'`).\n")
    if options.released:
        python = str(options.released.absolute() / "bin" / "python")
        SYSTEMS["released"] = partial(on_quorate, python=python)
        options.systems.append("released")
    clean_up_on_sigterm()
    logging.getLogger("quorate").setLevel(logging.ERROR)  # Each new cluster would cause a warning.
    rounds: Rounds = {}
    with in_new_directory() as processes:
        receivers = Receivers(processes)
        for number in range(1 if options.quick else options.rounds):
            for workload in options.workloads:
                for system in options.systems[:: -1 if number % 2 else 1]:
                    figures = drain(system, workload, receivers, 0.2 if options.quick else 1)
                    rounds.setdefault(system, {}).setdefault(workload, []).append(figures)
                    say(f"{system}, {workload}: {figures['value']:,.0f}")
    summary = {"medians": summarize(rounds)["medians"], "ratios": list(ratios(rounds))}
    print(
        json.dumps(summary | {"rounds": rounds}) if options.json else "\n\n".join(markdown(summary))
    )
    sys.exit(any(each["median"] < (each["target"] or 0) for each in summary["ratios"]))


if __name__ == "__main__":
    main()
