"""Planted bugs in the tasks that start at most once."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.tasks import at_most_once
from tests.workloads.single_starts.workload import NAMED, RULE


@planted("starts-forgotten", removes=RULE, profile="deadly-tasks")
def _starts_forgotten(stack: ExitStack) -> None:
    replace(stack, at_most_once, "has_started", constant(False))


@planted("cut-off-tasks-resumed", removes=NAMED, profile="deadly-tasks")
def _cut_off_tasks_resumed(stack: ExitStack) -> None:
    replace(stack, at_most_once, "is_cut_off", constant(False))
