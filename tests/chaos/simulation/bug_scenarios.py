"""The fixed scenario of each planted bug. `bug_scenarios.csv` has them, and `hunt.py` writes it.

A scenario is a simulated run that breaks a rule with the bug, and none without it.
"""

import csv
import gc
from contextlib import ExitStack
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from quorate.chaos.checkers import check
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.simulation.bugs.catalogue import bugs, plant
from quorate.chaos.simulation.bugs.patching import constant, replace
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.invariants.raft import Judge
from quorate.chaos.simulation.plan import ORDINARY, draw
from quorate.chaos.simulation.runner import Simulation, simulate

TABLE = Path(__file__).with_suffix(".csv")
HUNT = "python -m tests.chaos.simulation.hunt"
RESTART = (("kill", ("node1",)), ("start_all", ()))

# The checkers of real runs get only requests, events, logs and each node's view of the cluster.
# Each of these bugs has a second scenario, in which that checker finds it without the `Judge`.
CHECKER_OF = {
    "apply-beyond-durable": "total queue",
    "clock-read-in-apply": "replicas",
    "keys-lost-in-snapshots": "idempotent",
    "keys-not-remembered": "idempotent",
    "late-completion-accepted": "fence",
    "lease-token-reused": "fence",
    "parcels-of-another-term": "linearizable",
    "read-from-the-round-before": "monotonic",
    "refuse-what-was-forgotten": "linearizable",
    "send-ahead-alone": "replicas",
    "skip-the-fsync": "total queue",
    "submit-ids-forgotten": "total queue",
    "tear-is-kept": "total queue",
    "leases-without-steps": "saved steps",
    "step-keys-reused": "saved steps",
    "late-children-count": "stable steps",
    "children-doubled": "children and signals",
    "signals-stored-twice": "children and signals",
    "signals-swapped": "children and signals",
    "earlier-ends-missed": "wake-up",
    "expired-children-missed": "wake-up",
    "deliveries-notify": "notifications",
    "expiries-unreported": "notifications",
    "vote-for-anyone": "replicas",
}


class Case(NamedTuple):
    """A planted bug, and the checker that must find it alone. With none, any check may find it."""

    bug: str
    checker: str = ""

    def __str__(self):
        return f"{self.bug}, by the checker {self.checker}" if self.checker else self.bug

    @property
    def profile(self):
        return bugs()[self.bug].profile or ORDINARY


class Faults(StrEnum):
    """The faults of a scenario. Runs on one node are cheap, and seldom shift with Raft."""

    NONE = "none"  # There is one node.
    RESTARTS = "restarts"  # There is one node, which often starts from a snapshot.
    DRAWN = "drawn"  # The seed decides on the nodes and the faults.


class Scenario(NamedTuple):
    """Which plan of a profile to run, and how much of it."""

    seed: int
    faults: Faults
    seconds: float | None = None  # The faults and the load end early, at this time.

    def plan(self, profile):
        plan = draw(self.seed, profile=profile)
        if self.faults is not Faults.DRAWN:
            plan = plan.changed(nodes=1, faults=(), is_upgraded=False)
        if self.faults is Faults.RESTARTS:
            times = range(2, int(plan.seconds), 2)
            faults = (Fault(at, kind, args) for at in times for kind, args in RESTART)
            plan = plan.changed(faults=tuple(faults), snapshot_bytes=1_000, tail_entries=1)
        if self.seconds is None:
            return plan
        faults = tuple(fault for fault in plan.faults if fault.at < self.seconds)
        return plan.changed(seconds=min(plan.seconds, self.seconds), faults=faults)

    def violations(self, profile, checker="", *, bug=None):
        """Run the plan, and return a description for each rule that it breaks."""
        gc.collect()  # The last run has left reference cycles.
        plan = self.plan(profile)
        if checker:
            return _checked_from_outside(plan, checker, bug)
        return {each.rule: each.what for each in simulate(plan, bug=bug).violations}


class Record(NamedTuple):
    """A case's scenario, and the rule that the bug breaks in it."""

    scenario: Scenario
    rule: str


def cases():
    """All that needs a scenario."""
    return sorted([*map(Case, bugs()), *(Case(*each) for each in CHECKER_OF.items())])


def read_table(file=TABLE):
    """The record of each case."""
    _, *rows = csv.reader(file.read_text().splitlines())
    return {
        Case(bug, checker): Record(
            Scenario(int(seed), Faults(faults), int(seconds) if seconds else None), rule
        )
        for bug, checker, seed, faults, seconds, rule in rows
    }


def write_table(table, file=TABLE):
    """Replace the file in one step, so that a stop cannot leave half of it."""
    draft = file.with_suffix(".draft")
    with draft.open("w") as output:
        writer = csv.writer(output, lineterminator="\n")
        writer.writerow(("bug", "checker", "seed", "faults", "seconds", "rule"))
        for case, (scenario, rule) in sorted(table.items()):
            writer.writerow((*case, *scenario, rule))
    draft.replace(file)


def _checked_from_outside(plan, checker, bug):
    with plant(bug), ExitStack() as stack:
        replace(stack, Judge, "broken", constant(None))
        # Nobody purges queues, because a checker cannot tell whether a purged task was lost before.
        simulation = Simulation(plan.changed(stewards=0))
        simulation.run_quietly()
        verdict = check(simulation.evidence())[checker]
    return {f"the checker '{checker}'": verdict.why} if verdict.status is Status.BROKEN else {}
