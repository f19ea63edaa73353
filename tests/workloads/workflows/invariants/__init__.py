"""Checks the rules of workflows, by comparing tasks before and after each command of the log.

Each checker's `check` also updates its model, so it must get every change once, in log order.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorate.chaos.simulation.invariants.entries import Finding
from tests.workloads.workflows.invariants.attempts import AttemptPromises
from tests.workloads.workflows.invariants.changes import Change, changes_of
from tests.workloads.workflows.invariants.families import FamilyPromises
from tests.workloads.workflows.invariants.mending import MendingPromises
from tests.workloads.workflows.invariants.output import OutputPromises
from tests.workloads.workflows.invariants.repairs import (
    CancelPromises,
    DependantPromises,
    KeyPromises,
)
from tests.workloads.workflows.invariants.replays import ReplayPromises
from tests.workloads.workflows.invariants.runs import RunPromises
from tests.workloads.workflows.invariants.steps import StepPromises
from tests.workloads.workflows.invariants.trees import TreePromises
from tests.workloads.workflows.invariants.waits import WaitPromises
from tests.workloads.workflows.invariants.waking import WakingPromises

__all__ = ["Change", "changes_of", "judge_workflows"]


def judge_workflows(changes: Iterable[Change]) -> Iterator[Finding]:
    """Yield the first violation. Later changes may make no sense after it."""
    checkers = (
        StepPromises(),
        WaitPromises(),
        WakingPromises(),
        RunPromises(),
        OutputPromises(),
        FamilyPromises(),
        AttemptPromises(),
        ReplayPromises(),
        TreePromises(),
        MendingPromises(),
        CancelPromises(),
        DependantPromises(),
        KeyPromises(),
    )
    for change in changes:
        for checker in checkers:
            for rule, what in checker.check(change):
                yield rule, f"entry {change.log_index}: {what}"
                return
