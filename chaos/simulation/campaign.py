"""Runs the simulation for many seeds (a campaign), and shrinks a plan that fails.

The seeds run in several processes. Shrinking is delta debugging (Zeller and Hildebrandt,
"Simplifying and Isolating Failure-Inducing Input", 2002): it leaves out a part of the plan, and
keeps the smaller plan if that plan still fails. It first removes faults, then reduces the traffic.
"""

from __future__ import annotations

import gc
import multiprocessing
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any, NamedTuple

from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.plan import Plan, draw
from quorate.chaos.simulation.runner import Report, Verdict, simulate
from quorate.chaos.simulation.workload_catalogue import load_workloads

AFTER_SECONDS = 0.5  # How long a shortened plan runs after its last fault.
GAP_SECONDS_MAX = 2.0  # The longest period without a fault in a shortened plan.


def shrink(plan: Plan, fails: Callable[[Plan], bool], *, tries: int = 200) -> Plan:
    """Return a smaller plan for which *fails* is still true. Call *fails* at most *tries* times."""
    tries_left = tries

    def still_fails(candidate: Plan) -> bool:
        nonlocal tries_left
        tries_left -= 1
        return fails(candidate)

    # Split the faults into `parts` and try to drop each. If none can go, try smaller parts.
    parts = 2
    while plan.faults and tries_left > 0 and parts <= 2 * len(plan.faults):
        for candidate in _without_a_part(plan, parts):
            if tries_left > 0 and still_fails(candidate):
                plan, parts = candidate, max(parts - 1, 2)
                break
        else:
            parts *= 2
    for simplify in _SIMPLIFICATIONS:
        candidate = simplify(plan)
        if tries_left > 0 and candidate != plan and still_fails(candidate):
            plan = candidate
    return plan


def _without_a_part(plan: Plan, parts: int) -> Iterator[Plan]:
    faults = plan.faults
    size = max(1, len(faults) // parts)
    for start in range(0, len(faults), size):
        yield replace(plan, faults=faults[:start] + faults[start + size :])


def _cut_end(plan: Plan) -> Plan:
    last = max(fault.at for fault in plan.faults) if plan.faults else 0.0
    return replace(plan, seconds=min(plan.seconds, last + AFTER_SECONDS))


def _close_gaps(plan: Plan) -> Plan:
    """Shorten the periods without faults."""
    faults: list[Fault] = []
    saved = last = 0.0
    for fault in plan.faults:
        saved += max(0.0, fault.at - last - GAP_SECONDS_MAX)
        last = fault.at
        faults.append(fault._replace(at=fault.at - saved))
    return replace(plan, faults=tuple(faults), seconds=plan.seconds - saved)


_SIMPLIFICATIONS: tuple[Callable[[Plan], Plan], ...] = (
    _cut_end,
    _close_gaps,
    lambda plan: replace(plan, readers=0),
    lambda plan: replace(plan, workers=0),
    lambda plan: replace(plan, workflow_users=0, step_workers=0),
    lambda plan: replace(plan, submitters=1),
    lambda plan: replace(plan, burst=1),
    lambda plan: replace(plan, payload_bytes=16),
    lambda plan: replace(plan, split=0.0),
    lambda plan: replace(plan, pause_seconds=plan.pause_seconds * 4),
)


# Replace each process after this many seeds. Otherwise heap fragmentation makes its memory grow by
# half a gigabyte an hour.
SEEDS_PER_PROCESS = 100


class RunSettings(NamedTuple):
    """Settings that all runs of a campaign share.

    If `nodes` or `profile` is None, each run chooses a random value from its seed. But if `bug`
    needs a certain profile, that profile is the default.
    """

    nodes: int | None = None
    profile: str | None = None
    bug: str | None = None
    workloads: str | None = None  # A package for `load_workloads`.

    def plan(self, seed: int) -> Plan:
        """Generate the plan for *seed* with these settings."""
        if self.workloads is not None:
            load_workloads(self.workloads)  # A campaign's processes start without them.
        needed = None if self.bug is None else bugs()[self.bug].profile
        return draw(seed, nodes=self.nodes, profile=self.profile or needed)


@dataclass(slots=True)
class Tally:
    """The totals of a campaign."""

    seeds: int = 0
    held: int = 0
    broken: list[int] = field(default_factory=list)
    inconclusive: list[int] = field(default_factory=list)
    seconds: float = 0.0  # Simulated time.
    events: int = 0
    entries: int = 0
    terms: int = 0
    acknowledged: int = 0
    # How often each notable event, such as a snapshot transfer, occurred.
    counters: Counter[str] = field(default_factory=Counter)

    def add(self, report: Report) -> None:
        """Add the report of one seed."""
        self.seeds += 1
        self.seconds += report.seconds
        self.events += report.events
        self.entries += report.entries
        self.terms += report.terms
        self.acknowledged += report.attempts.get("ok", 0)
        self.counters.update(report.counters)
        if report.verdict is Verdict.HELD:
            self.held += 1
        elif report.verdict is Verdict.BROKEN:
            self.broken.append(report.plan.seed)
        else:
            self.inconclusive.append(report.plan.seed)

    def as_json(self, *, wall_seconds: float) -> dict[str, Any]:
        """The totals as JSON-compatible values, including the simulation speed."""
        return {
            "seeds": self.seeds,
            "held": self.held,
            "broken": self.broken,
            "inconclusive": self.inconclusive,
            "simulated_hours": round(self.seconds / 3_600, 3),
            "wall_seconds": round(wall_seconds, 1),
            "simulated_hours_per_wall_hour": round(self.seconds / max(wall_seconds, 1e-9), 1),
            "events": self.events,
            "entries": self.entries,
            "terms": self.terms,
            "acknowledged": self.acknowledged,
            "happened": dict(sorted(self.counters.items())),
        }


def reports(
    first_seed: int,
    seeds: int | None,
    settings: RunSettings,
    *,
    jobs: int,
    is_time_up: Callable[[], bool],
) -> Iterator[Report]:
    """Run consecutive seeds, *jobs* at a time, and yield their reports in seed order."""
    numbers = count(first_seed) if seeds is None else range(first_seed, first_seed + seeds)
    if jobs == 1 and seeds is not None and seeds <= SEEDS_PER_PROCESS:
        for seed in numbers:
            if is_time_up():
                return
            yield _run(seed, settings)
        return
    # Spawned, not forked: a forked process would share the parent's open files.
    context = multiprocessing.get_context("spawn")
    ignore_ctrl_c = (signal.SIGINT, signal.SIG_IGN)  # This process reports it, and ends the others.
    with context.Pool(
        jobs, initializer=signal.signal, initargs=ignore_ctrl_c, maxtasksperchild=SEEDS_PER_PROCESS
    ) as pool:
        window: list[Any] = []  # The pending results, oldest first: enough to keep all jobs busy.
        for seed in numbers:
            if is_time_up():
                break
            window.append(pool.apply_async(_run, (seed, settings)))
            if len(window) >= 2 * jobs:
                yield window.pop(0).get()
        for waiting in window:
            yield waiting.get()


def _run(seed: int, settings: RunSettings) -> Report:
    try:
        report = simulate(settings.plan(seed), bug=settings.bug)
    except Exception as error:
        error.add_note(f"The simulation itself failed, with seed {seed}.")
        raise
    gc.collect()  # A finished simulation leaves reference cycles, which only the collector frees.
    return report


def seeds_until_caught(
    bug: str,
    *,
    first_seed: int,
    seeds_max: int,
    workloads: str | None = None,
    on_seed: Callable[[int], None] = lambda _seed: None,
) -> dict[str, Any]:
    """Run seeds until one detects *bug*; return the number of seeds and the violated rule.

    If no seed detects the bug, `seeds` in the result is None. A seed that also fails without the
    bug does not count.
    """
    settings = RunSettings(profile=bugs()[bug].profile, bug=bug, workloads=workloads)
    caught: dict[str, Any] = {"bug": bug, "theme": settings.profile}
    for number in range(seeds_max):
        seed = first_seed + number
        on_seed(seed)
        report = _run(seed, settings)
        is_broken = report.verdict is Verdict.BROKEN
        if is_broken and _run(seed, settings._replace(bug=None)).verdict is not Verdict.BROKEN:
            return caught | {"seeds": number + 1, "seed": seed, "rule": report.violations[0].rule}
    return caught | {"seeds": None, "seed": None, "rule": None}
