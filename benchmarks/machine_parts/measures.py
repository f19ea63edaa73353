"""Measurements of the state machine alone: processor time and memory per task, longest call.

Every call to the state machine must be short, no matter how many tasks it affects.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.machine_parts.driver import ENTRY_COMMANDS, PAYLOAD_BYTES, Driver, FlowDriver
from benchmarks.results import Result, Results, say
from quorate.base.values.new_task import Policy
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.tasks.queries import GetCounts

WAITING = (1_000, 100_000, 1_000_000)
ROUNDS = 200  # In each round, a hundred tasks are submitted, leased and completed.
APPLY_US_MAX = 20.0
GROWTH_MAX = 1.3
FLOW_CONTROL_RATIO_MAX = 1.3
STEPS = ("decode", "apply", "seal")


def measure_speed(tasks: int) -> Results:
    """Measure the processor time per task, for each number of waiting tasks."""
    driver = Driver()
    driver.phase = "fill"
    driver.employ()
    by_waiting = {}
    filled = 0
    for waiting in (number for number in WAITING if number <= tasks):
        say(f"submit, lease and complete with {waiting:,} waiting tasks")
        driver.submit(waiting - filled)
        filled = waiting
        by_waiting[f"{waiting:,}"] = _pass_through(driver)
    applies = [taken["apply"] for taken in by_waiting.values()]
    return {
        "apply_us_per_task": Result(
            value=max(applies), bar=APPLY_US_MAX, details={"waiting": by_waiting}
        ),
        "apply_growth": Result(value=applies[-1] / applies[0], bar=GROWTH_MAX),
    }


def _pass_through(driver: Driver) -> dict[str, float]:
    """Median microseconds per task for each step, with a constant number of waiting tasks."""
    rounds: dict[str, list[float]] = defaultdict(list)
    for _ in range(ROUNDS):
        driver.taken_ns.clear()
        driver.submit(ENTRY_COMMANDS)
        passed = driver.complete()
        for step in STEPS:
            rounds[step].append(driver.taken_ns[step] / passed / 1e3)
    return {step: round(median(each), 2) for step, each in rounds.items()} | {
        "apply_best": round(min(rounds["apply"]), 2)
    }


TASK_BYTES_MAX = 600
PAUSE_MS_MAX = 50.0
ACCOUNTED_ERROR_MAX = 0.15
SNAPSHOT_SECONDS_MAX = 5.0
TTL_MS = 3_600_000
LENGTH_BYTES = 4
_GONE = object()


class Saved(NamedTuple):
    """A snapshot that a child process wrote."""

    cpu_seconds: float
    seconds: float
    size_bytes: int


def measure_million(tasks: int) -> Results:
    """Run the bulk operations on *tasks* tasks, and time every call to the state machine."""
    driver = Driver()
    before = _resident_bytes()
    _begin(driver, "submit")
    driver.submit(tasks)
    grown = _resident_bytes() - before
    accounted = driver.machine.state.bytes_used

    with tempfile.TemporaryDirectory() as directory:
        _begin(driver, "snapshot")
        file = Path(directory) / "snapshot"
        saved = _save(driver, file)
        load_seconds = _load(driver, file)
    _begin(driver, "drain")
    driver.employ()
    while driver.complete():
        pass
    _begin(driver, "remove at once")
    _let_pass(driver, Policy().retention_ms)
    _begin(driver, "submit again")
    driver.submit(tasks, policy=Policy(ttl_ms=TTL_MS, retention_ms=0))
    _begin(driver, "expire at once")
    _let_pass(driver, TTL_MS)
    _begin(driver, "submit once more")
    driver.submit(tasks)
    _begin(driver, "purge")
    driver.do(PurgeQueue("purge", "default"))
    _let_pass(driver, 0)
    return {
        "bytes_per_task": Result(value=grown / tasks - PAYLOAD_BYTES, bar=TASK_BYTES_MAX),
        "accounted_error": Result(
            value=abs(accounted / grown - 1),
            bar=ACCOUNTED_ERROR_MAX,
            details={"grown_bytes": grown, "accounted_bytes": accounted},
        ),
        "longest_pause_ms": _longest(driver),
        "snapshot_s": Result(
            value=saved.cpu_seconds,
            bar=SNAPSHOT_SECONDS_MAX,
            details={"wall_s": round(saved.seconds, 2), "size_bytes": saved.size_bytes},
        ),
        "load_s": Result(value=load_seconds),
    }


def measure_flow_control(tasks: int) -> Results:
    """Compare the time per task with and without flow control, with *tasks* tasks queued."""
    drivers = {"plain": Driver(), "flow control": FlowDriver()}
    for name, driver in drivers.items():
        say(f"submit {tasks:,} tasks: {name}")
        driver.phase = "fill"
        driver.submit(tasks)
        driver.employ()
    taken: defaultdict[str, list[float]] = defaultdict(list)
    for _ in range(ROUNDS):
        for name, driver in drivers.items():
            driver.phase = "pass"
            driver.taken_ns.clear()
            driver.submit(ENTRY_COMMANDS)
            passed = driver.complete()
            steps = driver.taken_ns
            taken[name].append((steps["decode"] + steps["apply"] + steps["seal"]) / passed / 1e3)
    microseconds = {name: round(median(each), 2) for name, each in taken.items()}
    longest = drivers["flow control"].longest_ns
    by_step = {step: round(ns / 1e6, 2) for step, ns in longest.most_common()}
    return {
        "flow_control_ratio": Result(
            value=microseconds["flow control"] / microseconds["plain"],
            bar=FLOW_CONTROL_RATIO_MAX,
            details={"us_per_task": microseconds},
        ),
        "flow_control_pause_ms": Result(
            value=max(by_step.values()), bar=PAUSE_MS_MAX, details={"by_step": by_step}
        ),
    }


def _begin(driver: Driver, phase: str) -> None:
    say(phase)
    driver.phase = phase


def _let_pass(driver: Driver, ms: int) -> None:
    """Advance the clocks, and tick until nothing is left to do."""
    driver.now_ms += ms
    while driver.do(Tick()).events:
        pass


def _save(driver: Driver, file: Path) -> Saved:
    """Write a snapshot in a child process while the parent continues to submit tasks."""
    start = time.monotonic()
    child = driver.timed("fork", os.fork)
    if child == 0:
        _write(driver.machine, file)
        os._exit(0)
    while (ended := os.wait4(child, os.WNOHANG))[0] == 0:
        driver.submit(ENTRY_COMMANDS)  # Triggers copy-on-write, as in a busy node.
    _, status, usage = ended
    assert status == 0, f"the child ended with status {status}"
    return Saved(usage.ru_utime + usage.ru_stime, time.monotonic() - start, file.stat().st_size)


def _write(machine: StateMachine, file: Path) -> None:
    with file.open("wb") as out:
        for section in codec.dump_state_machine(machine):
            out.write(len(section).to_bytes(LENGTH_BYTES))
            out.write(section)
        out.flush()
        os.fsync(out.fileno())


def _load(driver: Driver, file: Path) -> float:
    """Load a snapshot into *driver*. Return the seconds taken, excluding file reads."""
    loader = codec.StateMachineLoader()
    seconds_before = driver.taken_ns["load"]
    with file.open("rb") as source:
        while length := int.from_bytes(source.read(LENGTH_BYTES)):
            section = source.read(length)
            driver.timed("load", lambda section=section: loader.feed(section))  # type: ignore[misc]
            driver.tidy_at_times()
    loaded = loader.finish()
    assert loaded.answer(GetCounts()).by_status, "the loaded state machine has no tasks"
    remains = driver.timed("replace", lambda: driver.machine.become(loaded))
    is_left = True
    while is_left:
        is_left = driver.timed("free", lambda: next(remains, _GONE) is not _GONE)
    return (driver.taken_ns["load"] - seconds_before) / 1e9


def _longest(driver: Driver) -> Result:
    by_step = {step: round(ns / 1e6, 2) for step, ns in driver.longest_ns.most_common()}
    return Result(value=max(by_step.values()), bar=PAUSE_MS_MAX, details={"by_step": by_step})


def _resident_bytes() -> int:
    """The resident memory of this process: the second field of /proc/self/statm, in pages."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")
