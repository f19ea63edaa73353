"""Measure replication alone: three node processes that sync every write and serve no HTTP.

    python benchmarks/replica.py --json
    python benchmarks/replica.py --only single_p50_ms outstanding_100_per_second --machine noop

Each measurement runs with the real state machine and with one that does nothing (`noop`). README.md
in this directory explains each key of the output. The program prints JSON to stdout. Its exit
status is 0 if all measured targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import platform
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.million import measure_million
from benchmarks.outages import (
    measure_catch_up,
    measure_elections_under_load,
    measure_failover,
    measure_frozen_leader,
    measure_isolated_leader,
)
from benchmarks.results import QUICK, Effort, Measurement, Results, say
from benchmarks.speeds import (
    measure_batches,
    measure_idle,
    measure_outstanding,
    measure_single,
)
from quorate.cluster import compiled

MACHINES = ("noop", "real")
SECONDS_MAX = 600.0  # A measurement that takes longer is considered hung.
# Each measurement starts its own cluster.
MEASUREMENTS = (
    Measurement(("fdatasync_p50_ms", "single_p50_ms", "single_follower_p50_ms"), measure_single),
    Measurement(("outstanding_100_per_second",), measure_outstanding),
    Measurement(("batch_1000_tasks_per_second",), measure_batches),
    Measurement(
        ("snapshot_s", "commit_ratio_during_snapshot", "restart_s", "livez_s"), measure_million
    ),
    Measurement(("idle_cpu_percent",), measure_idle),
    Measurement(("failover_median_s", "failover_worst_s"), measure_failover),
    Measurement(("frozen_leader_s",), measure_frozen_leader),
    Measurement(("isolated_leader_s",), measure_isolated_leader),
    Measurement(("catch_up_s",), measure_catch_up),
    Measurement(("elections_in_10_minutes_of_load",), measure_elections_under_load),
)
KEYS = tuple(key for measurement in MEASUREMENTS for key in measurement.keys)


def main() -> int:
    """Parse the command line, measure, and print the results."""
    options = _parse()
    effort = QUICK if options.quick else Effort()
    if options.minutes is not None:
        effort = replace(effort, minutes=options.minutes)
    if options.repeats is not None:
        effort = replace(effort, repeats=options.repeats)
    effort = replace(effort, profile=options.profile)
    machines = MACHINES if options.machine == "both" else (options.machine,)
    keys = frozenset(options.only or KEYS)

    report = uvloop.run(_measure(machines, keys, effort))
    print(json.dumps(report, indent=None if options.json else 2))
    return 0 if report["met"] else 1


async def _measure(
    machines: tuple[str, ...], keys: frozenset[str], effort: Effort
) -> dict[str, Any]:
    load_before = os.getloadavg()
    results: dict[str, Results] = {machine: {} for machine in machines}
    # Alternate between the state machines, so that changes in the host's speed affect both alike.
    for measurement in MEASUREMENTS:
        for machine in machines:
            if keys.intersection(measurement.keys):
                results[machine] |= await _run(measurement, machine, keys, effort)
    shown = {
        name: {key: result.report() for key, result in found.items()}
        for name, found in results.items()
    }
    return {
        "met": all(key.get("met", True) for found in shown.values() for key in found.values()),
        "results": shown,
        "conditions": {
            "processors": os.cpu_count(),
            "python": platform.python_version(),
            "machine": "compiled" if compiled.is_available() else "interpreted",
            "kernel": platform.release(),
            "load_average_before": load_before[0],
        },
    }


async def _run(
    measurement: Measurement, machine: str, keys: frozenset[str], effort: Effort
) -> Results:
    start = time.monotonic()
    say(f"{', '.join(measurement.keys)} ({machine})")
    async with asyncio.timeout(SECONDS_MAX + effort.minutes * 60):
        results = await measurement.run(machine, effort)
    # The duration of a disk sync is always shown, because targets depend on it.
    kept = {key: found for key, found in results.items() if key in keys | {"fdatasync_p50_ms"}}
    for key, result in kept.items():
        say(f"  {key}: {json.dumps(result.report())}")
    say(f"  took {time.monotonic() - start:.0f} s")
    return kept


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--json", action="store_true", help="print the JSON on one line")
    parser.add_argument("--only", nargs="+", metavar="KEY", choices=KEYS, help=", ".join(KEYS))
    parser.add_argument(
        "--machine", choices=(*MACHINES, "both"), default="both", help="the state machine to use"
    )
    parser.add_argument(
        "--minutes",
        type=float,
        help="how long to check that load causes no election (default: 10)",
    )
    parser.add_argument(
        "--repeats", type=int, help="how many times to measure each rate and latency (default: 5)"
    )
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    parser.add_argument(
        "--profile", type=Path, metavar="DIRECTORY", help="write cProfile files to this directory"
    )
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
