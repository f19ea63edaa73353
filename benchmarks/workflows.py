"""Compare workflows on Quorate, on DBOS with PostgreSQL and on Temporal, in turns on this host.

    python benchmarks/workflows.py
    python benchmarks/workflows.py --systems quorate dbos --rounds 1

README.md in this directory has the settings of each system. The program prints a table of medians,
and then the targets as JSON. Its exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from benchmarks.comparison.processes import (
    BENCHMARKS,
    clean_up_on_sigterm,
    in_new_directory,
    virtual_environment,
)
from benchmarks.results import Result, Results, say

SYSTEMS = ("quorate", "dbos", "temporal")
COLUMNS = {
    "rate": "workflows of three steps a second",
    "ten_steps": "ten steps in a row, ms",
    "children": "1,000 children, ms",
    "signal": "signal to resumption, ms",
}

Table = dict[str, dict[str, float]]  # By variant and column.


def measure(systems: list[str], released: Path | None, rounds: int, *, is_quick: bool) -> Table:
    """Run each system in a process of its own, with new servers in each round."""
    values: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    turns = [(system, Path(sys.executable), "") for system in systems]
    if released is not None:
        turns.insert(0, ("quorate", released / "bin/python", "released "))
    for system, python, prefix in turns * rounds:
        for variant, column, value in take_turn(system, python, is_quick=is_quick):
            say(f"{prefix}{variant}, {column}: {value}")
            values[prefix + variant][column].append(value)
    return {
        variant: {column: median(each) for column, each in row.items()}
        for variant, row in values.items()
    }


def take_turn(system: str, python: Path, *, is_quick: bool) -> Iterator[tuple[str, str, float]]:
    command = [python, "-m", f"benchmarks.workflow_systems.on_{system}"]
    with in_new_directory() as processes:
        # With the whole repository on its path, a release would import this version of Quorate.
        (processes.directory / "benchmarks").symlink_to(BENCHMARKS)
        output = subprocess.check_output(
            [*command, "quick" if is_quick else "full"],
            cwd=processes.directory,
            env=os.environ | {"PYTHONPATH": str(processes.directory)},
        )
    return map(json.loads, output.splitlines())


def targets(table: Table) -> Results:
    """Quorate's results, divided by those of the best variant whose name begins as given."""
    results = {}
    for key, column, peers, bar in (
        ("rate_ratio", "rate", "DBOS", 7),
        ("ten_steps_ratio", "ten_steps", "DBOS in process", 1.5),
        ("children_ratio", "children", "DBOS", 0.1),
        ("signal_ratio", "signal", ("DBOS", "Temporal"), 0.5),
        *(
            (f"{each}_to_released", each, "released", 0.9 if each == "rate" else 1.1)
            for each in COLUMNS
        ),
    ):
        others = [
            row[column] for name, row in table.items() if name.startswith(peers) and column in row
        ]
        if others and "Quorate" in table:
            is_floor = column == "rate"
            ratio = table["Quorate"][column] / (max(others) if is_floor else min(others))
            results[key] = Result(value=ratio, bar=bar, is_floor=is_floor)
    return results


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument(
        "--released",
        type=virtual_environment,
        metavar="VENV",
        help="also measure the Quorate in VENV",
    )
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--quick", action="store_true", help="only check that the program runs")
    options = parser.parse_args()
    clean_up_on_sigterm()
    rounds = 1 if options.quick else options.rounds
    table = measure(options.systems, options.released, rounds, is_quick=options.quick)
    print("| |", " | ".join(COLUMNS.values()), "|\n" + "|---" * (1 + len(COLUMNS)) + "|")
    for variant, row in table.items():
        cells = [f"{row[column]:,.1f}" if column in row else "-" for column in COLUMNS]
        print("|", " | ".join([variant, *cells]), "|")
    shown = {key: result.report() for key, result in targets(table).items()}
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
