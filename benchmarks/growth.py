"""Measure what features cost at two sizes, through the interfaces that their users call.

    python benchmarks/growth.py
    python benchmarks/growth.py --only sleeps copy

README.md in this directory explains the table. The exit status is 0 if all targets are met,
otherwise 1.
"""

from __future__ import annotations

import argparse
import sys

import uvloop

from benchmarks.growth_parts.bench import Bench, Cost, Scenario, started
from benchmarks.growth_parts.scenarios import SCENARIOS

GROWTH_MAX = 14
OVERHEAD_MAX = 2
MEMORY_OVERHEAD_MAX = 1.3
COLUMNS = ("scenario", "sizes", "CPU s", "growth", "µs each", "against the job's need", "met")


async def measure(bench: Bench, scenario: Scenario, scale: float) -> list[str]:
    """Return the cells of the scenario's row, without its name."""
    size = max(1, round(scenario.size * scale))
    small, large = await scenario.run(bench, size), await scenario.run(bench, 10 * size)
    growth = large.seconds / small.seconds
    overhead, is_lean = "", True
    if scenario.need is not None:
        overhead, is_lean = _overhead(large, await scenario.need(bench, 10 * size))
    return [
        f"{size:,}; {10 * size:,}",
        f"{small.seconds:.2f}; {large.seconds:.2f}",
        f"{growth:.1f}",
        f"{large.seconds * 1e5 / size:,.1f}",
        overhead,
        "yes" if growth <= GROWTH_MAX and is_lean else "no",
    ]


def _overhead(cost: Cost, need: Cost) -> tuple[str, bool]:
    """How many times the *need* it costs, and whether that meets the targets."""
    cpu = cost.seconds / need.seconds
    if not need.peak_bytes:
        return f"{cpu:.1f}", cpu <= OVERHEAD_MAX
    memory = cost.peak_bytes / need.peak_bytes
    return f"{cpu:.1f}; memory {memory:.1f}", cpu <= OVERHEAD_MAX and memory <= MEMORY_OVERHEAD_MAX


async def print_table(names: list[str], scale: float) -> bool:
    """Print each row when it is measured. Returns whether all targets are met."""
    print("|", " | ".join(COLUMNS), "|\n" + "|---" * len(COLUMNS) + "|")
    is_met = True
    async with started() as bench:
        for name in names:
            cells = await measure(bench, SCENARIOS[name], scale)
            print("|", " | ".join([name, *cells]), "|", flush=True)
            is_met &= cells[-1] == "yes"
    return is_met


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes")
    options = parser.parse_args()
    return 0 if uvloop.run(print_table(options.only, options.scale)) else 1


if __name__ == "__main__":
    sys.exit(main())
