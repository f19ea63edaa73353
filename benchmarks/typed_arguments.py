"""Measures the processor time to convert a dataclass and a model of 1 KB, beside the last release.

The two versions take turns many times a second, because the speed of a shared host changes.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from pathlib import Path
from statistics import median

from comparison.processes import BENCHMARKS, virtual_environment

from benchmarks.results import Result

BARS = {"submit": 1.1, "argument": 1.1, "result": 1.1}
KINDS = ("dataclass", "model")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", type=virtual_environment, metavar="VENV", required=True)
    parser.add_argument("--rounds", type=int, default=50)
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error(f"--rounds must be at least 1, not {options.rounds}")
    with start(options.released / "bin/python") as released, start(Path(sys.executable)) as current:
        results = {
            f"{step}_{kind}": compare(released, current, f"{step}_{kind}", options.rounds, bar)
            for step, bar in BARS.items()
            for kind in KINDS
        }
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown, indent=2))
    sys.exit(0 if all(result["met"] for result in shown.values()) else 1)


def start(python: Path) -> subprocess.Popen[str]:
    command = [python, "-m", "comparison.typed_values"]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, cwd=BENCHMARKS, stdin=pipe, stdout=pipe, text=True)


def compare(
    released: subprocess.Popen[str],
    current: subprocess.Popen[str],
    key: str,
    rounds: int,
    bar: float,
) -> Result:
    pairs = [(ask(released, key), ask(current, key)) for _ in range(rounds)]
    before, after = (round(median(times), 1) for times in zip(*pairs, strict=True))
    details = {"released_us": before, "current_us": after}
    return Result(value=median(new / old for old, new in pairs), bar=bar, details=details)


def ask(process: subprocess.Popen[str], key: str) -> float:
    print(key, file=process.stdin, flush=True)
    return float(process.stdout.readline())


if __name__ == "__main__":
    main()
