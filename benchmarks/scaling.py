"""Compare the cost of a task before and after workers, tags, queues or limits grow tenfold.

    python benchmarks/scaling.py
    python benchmarks/scaling.py --only hosts

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import json
import sys
from functools import partial
from statistics import median

from benchmarks.machine_parts.fleets import CASES, GROWING_CASES, Case, Fleet
from benchmarks.machine_parts.idle_workers import log_growth
from benchmarks.results import Result, say

RATIO_MAX = 1.5
IDLE_WORKERS = 2_000
IDLE_ENTRIES_MAX = 15  # In a second.


def measure(case: Case, rounds: int, bar: float | None = RATIO_MAX) -> Result:
    """Run tasks in turns in two state machines, one of which is ten times as large."""
    fleets = Fleet(case, case.size), Fleet(case, 10 * case.size)
    costs = [[fleet.task_us() for fleet in fleets] for _ in range(1 + rounds)][1:]
    small, large = (median(each) for each in zip(*costs, strict=True))
    for fleet in fleets:
        fleet.free()
    details = {"sizes": [case.size, 10 * case.size], "task_us": [round(small), round(large)]}
    return Result(value=large / small, bar=bar, details=details)


def measure_idle() -> Result:
    """Count the log entries of idle workers, also if each heartbeat is proposed at once."""
    entries, size = log_growth(IDLE_WORKERS, has_rounds=True)
    single_entries, single_size = log_growth(IDLE_WORKERS, has_rounds=False)
    at_once = {"entries_per_s": round(single_entries), "bytes_per_s": round(single_size)}
    details = {"bytes_per_s": round(size), "at_once": at_once}
    return Result(value=entries, bar=IDLE_ENTRIES_MAX, details=details)


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--only", nargs="+", default=[""], help="parts of the keys to measure")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    shown = {}
    measures = {key: partial(measure, case, options.rounds) for key, case in CASES.items()}
    for key, case in GROWING_CASES.items():
        measures[key] = partial(measure, case, options.rounds, None)
    for key, run in (measures | {"heartbeat_entries_per_s": partial(measure_idle)}).items():
        if any(part in key for part in options.only):
            shown[key] = run().report()
            say(f"  {key}: {shown[key]}")
    print(json.dumps(shown))
    return 0 if all(result.get("met", True) for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
