"""The command line and the report that `tasks.py` and `outages.py` share."""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import platform
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import uvloop

from benchmarks.results import Results, say
from quorate.base import compiled

SECONDS_MAX = 1_800.0  # A measurement that takes longer is considered hung.


class Measurement(NamedTuple):
    """`run` takes the workload sizes, starts a cluster, and returns a result for each of `keys`."""

    keys: tuple[str, ...]
    run: Callable[[Any], Awaitable[Results]]
    seconds_max: float = SECONDS_MAX


def main(description: str, measurements: Sequence[Measurement], *, full: Any, quick: Any) -> int:
    """Parse the command line, measure, print the results, and return the exit status.

    *full* and *quick* are dataclasses with the workload sizes and a field `repeats`.
    """
    keys = [key for measurement in measurements for key in measurement.keys]
    options = _parse(description, keys, full.repeats)
    effort = quick if options.quick else full
    if options.repeats is not None:
        effort = replace(effort, repeats=options.repeats)
    report = uvloop.run(_measure(measurements, frozenset(options.only or keys), effort))
    print(json.dumps(report, indent=None if options.json else 2))
    return 0 if report["met"] else 1


async def _measure(
    measurements: Sequence[Measurement], keys: frozenset[str], effort: Any
) -> dict[str, Any]:
    load_before = os.getloadavg()[0]
    results: Results = {}
    for measurement in measurements:
        if not keys.intersection(measurement.keys):
            continue
        say(", ".join(measurement.keys))
        start = time.monotonic()
        async with asyncio.timeout(measurement.seconds_max):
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


def _parse(description: str, keys: list[str], repeats: int) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--json", action="store_true", help="print the JSON on one line")
    parser.add_argument("--only", nargs="+", metavar="KEY", choices=keys, help=", ".join(keys))
    parser.add_argument("--repeats", type=int, help=f"how often to measure (default: {repeats})")
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    return parser.parse_args()
