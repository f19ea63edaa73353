"""Measure tasks end to end on a real cluster, from the client's submission to the result.

    python benchmarks/tasks.py --json
    python benchmarks/tasks.py --only submit_sdk_64_per_second start_p50_ms

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all measured targets are met, otherwise 1.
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
from typing import Any

import uvloop

from benchmarks.results import Results, say
from benchmarks.task_cluster.measures import KEYS, MEASUREMENTS, QUICK, TaskEffort
from quorate.cluster import compiled

SECONDS_MAX = 600.0  # A measurement that takes longer is considered hung.


def main() -> int:
    """Parse the command line, measure, and print the results."""
    options = _parse()
    effort = QUICK if options.quick else TaskEffort()
    if options.repeats is not None:
        effort = replace(effort, repeats=options.repeats)
    report = uvloop.run(_measure(frozenset(options.only or KEYS), effort))
    print(json.dumps(report, indent=None if options.json else 2))
    return 0 if report["met"] else 1


async def _measure(keys: frozenset[str], effort: TaskEffort) -> dict[str, Any]:
    load_before = os.getloadavg()[0]
    results: Results = {}
    for measurement in MEASUREMENTS:
        if not keys.intersection(measurement.keys):
            continue
        say(", ".join(measurement.keys))
        start = time.monotonic()
        async with asyncio.timeout(SECONDS_MAX):
            found = await measurement.run(effort)
        results |= {key: result for key, result in found.items() if key in keys}
        for key in keys.intersection(found):
            say(f"  {key}: {json.dumps(found[key].report())}")
        say(f"  took {time.monotonic() - start:.0f} s")
    shown = {key: result.report() for key, result in results.items()}
    return {
        "met": all(result.get("met", True) for result in shown.values()),
        "results": shown,
        "conditions": {
            "processors": os.cpu_count(),
            "python": platform.python_version(),
            "machine": "compiled" if compiled.is_available() else "interpreted",
            "kernel": platform.release(),
            "load_average_before": load_before,
        },
    }


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--json", action="store_true", help="print the JSON on one line")
    parser.add_argument("--only", nargs="+", metavar="KEY", choices=KEYS, help=", ".join(KEYS))
    parser.add_argument("--repeats", type=int, help="repeats of each measurement (default: 3)")
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
