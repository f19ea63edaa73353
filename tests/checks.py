"""Runs the parts of a check side by side, and prints a table. `make test` and the others call it.

A part that fails does not stop the others. `tests/check_parts.py` lists the checks and their parts.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tests.check_parts import CHECKS, Part
from tests.orphans import adopt_orphans, end_orphans

ENDING_SECONDS = 60.0  # Interrupted parts have this long to remove their containers and clusters.
SUMMARY = re.compile(r"^(?:=+ )?(\d+ \w+(?:, \d+ \w+)*) in \d+\.\d+s\b", re.MULTILINE)
DURATION = re.compile(r"^(\d+\.\d+)s (?:setup|call|teardown) +(.+)", re.MULTILINE)
SLOWEST = 10
PASSED, PASSED_BEFORE, FAILED = "passed", "passed before", "FAILED"


class Outcome(NamedTuple):
    """A row of the table."""

    result: str
    seconds: float = 0.0
    counts: str = ""


class Started(NamedTuple):
    """A part that is running."""

    part: Part
    process: subprocess.Popen[bytes]
    began: float
    scratch: str


class Run:
    """Runs parts. Each leaves `NAME.log` in *logs*, and `NAME.passed` if it passed on a commit."""

    def __init__(self, parts: list[Part], logs: Path) -> None:
        self._logs = logs
        self.outcomes = {part.name: Outcome("not run") for part in parts}
        self._waiting = list(parts)
        self._running: dict[int, Started] = {}
        self._commit = _tested_commit()

    def skip_passed(self) -> None:
        """Skip the parts whose last run was on this commit, and passed."""
        if self._commit is None:
            _say("No part is skipped: that needs a clean checkout, and no options for pytest.")
        for part in list(self._waiting):
            with suppress(FileNotFoundError, ValueError):
                commit, seconds, counts = json.loads(self._record(part.name).read_text())
                if commit == self._commit:
                    self.outcomes[part.name] = Outcome(PASSED_BEFORE, seconds, counts)
                    self._waiting.remove(part)

    def run(self, processes: int) -> None:
        """Run all waiting parts, at most *processes* at a time."""
        while self._waiting or self._running:
            if len(self._running) < processes and (part := self._next()):
                self._start(part)
                continue
            # This also reaps adopted orphans, which tests would otherwise see as still alive.
            pid, status = os.wait()
            if started := self._running.pop(pid, None):
                started.process.returncode = os.waitstatus_to_exitcode(status)
                self._finish(started, PASSED if status == 0 else FAILED)

    def stop(self) -> None:
        """Interrupt the running parts. Kill what is left after a while, or at the next Ctrl-C."""
        until = time.monotonic() + ENDING_SECONDS
        with suppress(KeyboardInterrupt, subprocess.TimeoutExpired):
            self._signal(signal.SIGINT)
            for started in self._running.values():
                started.process.wait(until - time.monotonic())
        self._signal(signal.SIGKILL)
        end_orphans()
        for started in self._running.values():
            self._finish(started, "interrupted")

    def slowest(self) -> list[tuple[float, str]]:
        """The seconds and ids of the slowest tests that the parts have reported."""
        ran = (name for name, outcome in self.outcomes.items() if outcome.seconds)
        logs = (self._log(name).read_text(errors="replace") for name in ran)
        found = [(float(took), test) for log in logs for took, test in DURATION.findall(log)]
        return sorted(found, reverse=True)[:SLOWEST]

    def _log(self, name: str) -> Path:
        return self._logs / f"{name}.log"

    def _record(self, name: str) -> Path:
        return self._logs / f"{name}.passed"

    def _signal(self, number: int) -> None:
        for pid in self._running:
            with suppress(ProcessLookupError):
                os.killpg(pid, number)

    def _next(self) -> Part | None:
        running = [each.part for each in self._running.values()]
        ready = (part for part in self._waiting if all(map(part.fits_beside, running)))
        return next(ready, None)

    def _start(self, part: Part) -> None:
        self._waiting.remove(part)
        self._record(part.name).unlink(missing_ok=True)
        # In a shared folder, each run of pytest would delete the files of earlier runs.
        scratch = tempfile.mkdtemp()
        with self._log(part.name).open("wb") as log:
            process = subprocess.Popen(
                ["env", f"PYTEST_DEBUG_TEMPROOT={scratch}", *part.command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self._running[process.pid] = Started(part, process, time.monotonic(), scratch)
        _say(_row(part.name, Outcome("started")))

    def _finish(self, started: Started, result: str) -> None:
        name = started.part.name
        outcome = Outcome(result, time.monotonic() - started.began, _counts(self._log(name)))
        self.outcomes[name] = outcome
        if result == PASSED and self._commit and self._commit == _tested_commit():
            self._record(name).write_text(
                json.dumps([self._commit, outcome.seconds, outcome.counts])
            )
        _say(_row(name, outcome))
        if result == FAILED:
            _say(self._log(name).read_text(errors="replace"))
            _say(f"The files of the tests of {name} are in {started.scratch}.")
        else:
            shutil.rmtree(started.scratch, ignore_errors=True)


def _tested_commit() -> str | None:
    """The commit, unless the files differ from it, or options may leave tests out."""
    if os.environ.get("TEST_FLAGS") or os.environ.get("PYTEST_ADDOPTS"):
        return None
    try:
        changes = subprocess.check_output(["git", "status", "--porcelain", "--untracked-files"])
        commit = subprocess.check_output(["git", "rev-parse", "HEAD"], text=True)
    except (FileNotFoundError, subprocess.CalledProcessError):
        return None
    return None if changes else commit.strip()


def _counts(log: Path) -> str:
    """The last summary of pytest in *log*. Deselected cases belong to other suites."""
    last = ["", *SUMMARY.findall(log.read_text(errors="replace"))][-1]
    return ", ".join(count for count in last.split(", ") if "deselected" not in count)


def _total(outcomes: Iterable[Outcome]) -> str:
    """The counts of all parts' tests. An error in a fixture counts as a failure."""
    total: Counter[str] = Counter()
    for outcome in outcomes:
        total.update({word: int(n) for n, word in re.findall(r"(\d+) (\w+)", outcome.counts)})
    failed = total["failed"] + total["error"] + total["errors"]
    return f"{total['passed']} passed, {failed} failed, {total['skipped']} skipped"


def _row(name: str, outcome: Outcome) -> str:
    took = _minutes(outcome.seconds) if outcome.seconds else ""
    return f"{name:24} {outcome.result:13} {took:>6}  {outcome.counts}".rstrip()


def _minutes(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def _say(line: str) -> None:
    print(line, flush=True)  # noqa: T201 - This is a program.


def _choose(parts: list[Part], words: list[str]) -> list[Part]:
    """The parts that *words* name, in that order. `oldest` stands for each part `oldest-…`."""
    chosen = {}
    for word in words:
        if not (named := [part for part in parts if f"{part.name}-".startswith(f"{word}-")]):
            sys.exit(f"unknown part {word!r}; choose from {', '.join(part.name for part in parts)}")
        chosen |= {part.name: part for part in named}
    return list(chosen.values()) or parts


def main(checks: Mapping[str, Callable[[], list[Part]]]) -> int:
    """Run parts as the command line says. The exit status is 0 only if all of them have passed."""
    parser = argparse.ArgumentParser(prog="python -m tests.checks", description=__doc__)
    parser.add_argument("check", choices=checks)
    parser.add_argument("parts", nargs="*", help="the parts to run; by default, all")
    parser.add_argument("--processes", type=int, default=3, help="how many parts run at a time")
    parser.add_argument("--resume", action="store_true", help="skip what passed on this commit")
    parser.add_argument("--list", action="store_true", help="only print the names, as JSON")
    options = parser.parse_args()
    parts = _choose(checks[options.check](), options.parts)
    if options.list:
        _say(json.dumps([part.name for part in parts]))
        return 0

    adopt_orphans()
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # `nohup` ignores it.
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    logs = Path("build/checks", options.check)
    logs.mkdir(parents=True, exist_ok=True)
    run, began = Run(parts, logs), time.monotonic()
    if options.resume:
        run.skip_passed()
    try:
        with suppress(KeyboardInterrupt):
            run.run(max(1, options.processes))
    finally:
        run.stop()

    if slowest := run.slowest():
        _say("\nThe slowest tests:")
    for seconds, test in slowest:
        _say(f"{seconds:5.0f} s  {test}")
    _say(f"\n{'part':24} {'result':13} {'time':>6}  tests")
    for name, outcome in run.outcomes.items():
        _say(_row(name, outcome))
    passed = sum(each.result in {PASSED, PASSED_BEFORE} for each in run.outcomes.values())
    took = _minutes(time.monotonic() - began)
    _say(f"\n{passed} of {len(parts)} parts passed, in {took} min. The logs are in {logs}.")
    _say(_total(run.outcomes.values()))
    return 0 if passed == len(parts) else 1


if __name__ == "__main__":
    sys.exit(main({name: check.parts for name, check in CHECKS.items()}))
