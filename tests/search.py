"""`make search`: looks for bugs with new seeds until its time is over.

It runs one job at a time, always of the kind that is furthest behind its share of the time. A job
that fails is kept in a folder, with its output, its logs and a script `replay` that repeats it.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import cycle
from pathlib import Path
from typing import NamedTuple

from quorate.chaos.simulation.campaign import RunSettings
from tests.orphans import adopt_orphans, end_orphans

ROOT = Path(__file__).resolve().parents[1]
QUORATE = str(Path(sys.executable).with_name("quorate"))
PYTEST = (sys.executable, "-m", "pytest", "--quiet", "-p", "no:cacheprovider")
FOLDER = "{folder}"  # In a command, this stands for the folder of the job.
WORKLOADS = "tests.workloads"
EXPERIMENTS = "tests/chaos/test_experiments.py"
SEEDS = 10**9
SIMULATED_SEEDS = 40  # In one job.
SOAK_MINUTES = 2
ENDING_SECONDS = 20.0  # An interrupted job has this long to undo its faults and stop its clusters.
# The files of crash tests, and the sizes of their long runs.
CRASHES = {
    "kills": {"QUORATE_TEST_KILLS": "40"},
    "power_cuts": {"QUORATE_TEST_POWER_CUTS": "10"},
    "crash_points": {"QUORATE_TEST_CRASH_POINTS": "100"},
    "damage": {"QUORATE_TEST_DAMAGES": "100"},
    "older_copies": {},
    "hostile_bytes": {},
    "wrong_clocks": {},
    "slow_disks": {},
    "disks_in_use": {},
    "forms": {},
}


class Job(NamedTuple):
    """A command that exits with 0 if it finds nothing."""

    name: str
    command: tuple[str, ...]
    variables: Mapping[str, str] = {}
    inconclusive_status: int | None = None

    def words(self, folder: Path) -> list[str]:
        """The command with its variables, for a job whose files belong in *folder*."""
        variables = (f"{name}={value}" for name, value in self.variables.items())
        return ["env", *variables, *(word.replace(FOLDER, str(folder)) for word in self.command)]


class Kind(NamedTuple):
    """A kind of search."""

    share: int
    jobs: Callable[[random.Random], Iterator[Job]]  # Never ends.


def faults(dice: random.Random) -> Iterator[Job]:
    options = ("--suite=faults", f"--ignore={EXPERIMENTS}", "--numprocesses=4", "--dist=loadfile")
    while True:
        yield _pytest(dice, "tests", *options)


def simulations(dice: random.Random) -> Iterator[Job]:
    while True:
        seed = dice.randrange(SEEDS)
        options = f"--first-seed {seed} --seeds {SIMULATED_SEEDS} --jobs {os.cpu_count()}"
        command = (QUORATE, "chaos", "simulate", "--workloads", WORKLOADS, *options.split())
        yield Job(f"seeds from {seed}", command)


def soaks(dice: random.Random) -> Iterator[Job]:
    while True:
        seed = dice.randrange(SEEDS)
        options = f"--seed {seed} --minutes {SOAK_MINUTES} --report {FOLDER}/report.html"
        command = (QUORATE, "chaos", "soak", *options.split())
        yield Job(f"seed {seed}", command, inconclusive_status=2)


def crashes(dice: random.Random) -> Iterator[Job]:
    for name in cycle(dice.sample(sorted(CRASHES), len(CRASHES))):
        yield _pytest(
            dice, f"tests/crash/test_{name}.py", "--suite=slow,long,faults,search", **CRASHES[name]
        )


def properties(dice: random.Random) -> Iterator[Job]:
    files = sorted({test.partition("::")[0] for test in _collect("-m", "hypothesis")})
    for file in cycle(dice.sample(files, len(files))):
        yield _pytest(dice, file, "-m", "hypothesis", QUORATE_TEST_EXAMPLES="300")


def experiments(dice: random.Random) -> Iterator[Job]:
    return _marked(dice, "faults", EXPERIMENTS)


def seeds(dice: random.Random) -> Iterator[Job]:
    """The tests marked `search` that no other kind runs."""
    return _marked(dice, "search", "--ignore=tests/crash")


KINDS = {
    "faults": Kind(1, faults),  # It is the first, so that every search runs the whole suite.
    "simulations": Kind(3, simulations),
    "soaks": Kind(2, soaks),
    "experiments": Kind(3, experiments),
    "crashes": Kind(2, crashes),
    "properties": Kind(1, properties),
    "seeds": Kind(2, seeds),
}


def _marked(dice: random.Random, suites: str, *where: str) -> Iterator[Job]:
    """The tests of *suites* in a random order, so that short searches differ."""
    tests = _collect(f"--suite={suites}", *where)
    # Cases that differ only in a number are quick, so they run together.
    tests = sorted({re.sub(r"\[\d+\]$", "", test) for test in tests})
    for test in cycle(dice.sample(tests, len(tests))):
        yield _pytest(dice, test, f"--suite={suites}")


def _collect(*options: str) -> list[str]:
    command = [*PYTEST, "--collect-only", *options]
    said = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    return [line for line in said.splitlines() if line.startswith("tests/") and "::" in line]


def _pytest(dice: random.Random, what: str, *options: str, **variables: str) -> Job:
    seed = dice.randrange(SEEDS)
    command = (*PYTEST, f"--hypothesis-seed={seed}", *options, what)
    return Job(f"{what}, seed {seed}", command, {"QUORATE_TEST_SEED": str(seed), **variables})


class Search:
    """Runs jobs, and keeps those that fail in *directory*."""

    def __init__(self, kinds: Mapping[str, Kind], directory: Path, *, seed: int) -> None:
        self.seconds = dict.fromkeys(kinds, 0.0)
        self.outcomes: dict[str, Counter[str]] = {name: Counter() for name in kinds}
        self.replays: list[str] = []  # A command for each failure.
        self._kinds = kinds
        self._directory = directory
        self._jobs = {name: kinds[name].jobs(random.Random(f"{seed} {name}")) for name in kinds}
        self._count = 0

    def run(self, seconds: float) -> None:
        """Run jobs; the last one is interrupted in time to end within *seconds*."""
        ending_seconds = min(ENDING_SECONDS, seconds / 4)
        until = time.monotonic() + seconds - ending_seconds
        while (began := time.monotonic()) < until:
            kind = min(self._kinds, key=lambda name: self.seconds[name] / self._kinds[name].share)
            job = next(self._jobs[kind])
            outcome = self._try(kind, job, until, ending_seconds)
            took = time.monotonic() - began
            self.seconds[kind] += took
            self.outcomes[kind][outcome] += 1
            _say(f"{kind:12} {outcome:12} {took:4.0f} s  {job.name}")

    def _try(self, kind: str, job: Job, until: float, ending_seconds: float) -> str:
        self._count += 1
        folder = self._directory / f"{self._count}-{kind}"
        folder.mkdir(parents=True)
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
            variables = {**job.variables, "PYTEST_DEBUG_TEMPROOT": scratch}
            status = _execute(job._replace(variables=variables), folder, until, ending_seconds)
            if status:
                _keep_logs(Path(scratch), folder / "logs")
        plans = _keep_plans(folder)
        if not plans and status in (0, None):
            shutil.rmtree(folder)
            return "passed" if status == 0 else "interrupted"
        lines = plans or [shlex.join(job.words(folder))]
        script = folder / "replay"
        script.write_text("\n".join(["#!/bin/sh", f"cd {shlex.quote(str(ROOT))}", *lines, ""]))
        script.chmod(0o755)
        if status == job.inconclusive_status and not plans:
            return "inconclusive"
        self.replays.append(f"{script}\n    " + "\n    ".join(lines))
        _say(f"Failure, repeat it with {self.replays[-1]}")
        return "FAILED"


def _execute(job: Job, folder: Path, until: float, ending_seconds: float) -> int | None:
    """Return the exit status of *job*, or None if it was still running at the time *until*."""
    with (folder / "output.log").open("wb") as log:
        process = subprocess.Popen(
            job.words(folder),
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        with suppress(subprocess.TimeoutExpired):
            return process.wait(max(0.0, until - time.monotonic()))
        return None
    finally:
        process.send_signal(signal.SIGINT)
        with suppress(subprocess.TimeoutExpired):
            process.wait(ending_seconds)
        process.kill()
        process.wait()
        end_orphans()


def _keep_logs(scratch: Path, target: Path) -> None:
    """Copy the logs of a test's clusters. The Raft logs have numbers as names, and are left out."""
    for log in scratch.rglob("[!0-9]*.log"):
        copy = target / log.relative_to(scratch)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(log, copy)


def _keep_plans(folder: Path) -> list[str]:
    """Store the plan of each simulated run that broke a promise; return the commands for them.

    A plan stays valid if a change of the generators gives its seed another meaning.
    """
    output = (folder / "output.log").read_text(errors="replace")
    commands = []
    for seed in re.findall(r"^seed (\d+): broken$", output, re.MULTILINE):
        plan = folder / f"seed-{seed}.json"
        drawn = RunSettings(workloads=WORKLOADS).plan(int(seed))
        plan.write_text(json.dumps(drawn.as_json()) + "\n")
        options = ("--plan", str(plan), "--workloads", WORKLOADS)
        commands.append(shlex.join([QUORATE, "chaos", "replay", seed, *options]))
    return commands


def _say(line: str) -> None:
    print(line, flush=True)  # noqa: T201 - This is a program.


def main(kinds: Mapping[str, Kind] = KINDS) -> int:
    """Search as the command line says. The exit status is 1 if a job failed."""
    parser = argparse.ArgumentParser(prog="make search", description=__doc__)
    parser.add_argument("--minutes", type=float, required=True)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(SEEDS))
    parser.add_argument("--only", nargs="+", choices=kinds, default=list(kinds))
    parser.add_argument("--keep-in", type=Path, default=ROOT / "search-failures")
    options = parser.parse_args()
    if not 0 < options.minutes < float("inf"):
        parser.error(f"--minutes must be a number above 0, not {options.minutes:g}")

    adopt_orphans()
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, signal.default_int_handler)
    directory = options.keep_in.resolve() / time.strftime(f"%Y%m%d-%H%M%S-{options.seed}")
    search = Search({name: kinds[name] for name in options.only}, directory, seed=options.seed)
    _say(f"Searching for {options.minutes:g} minutes with --seed {options.seed}")
    with suppress(KeyboardInterrupt):
        search.run(options.minutes * 60)
    with suppress(OSError):
        directory.rmdir()

    _say("")
    for name, outcomes in search.outcomes.items():
        counts = ", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items()))
        _say(f"{name:12} {search.seconds[name]:5.0f} s  {counts or 'no time was left'}")
    _say("\n".join([f"Failures: {len(search.replays)}", *search.replays]))
    return 1 if search.replays else 0


if __name__ == "__main__":
    sys.exit(main())
