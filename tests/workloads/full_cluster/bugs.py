"""Planted bugs in how the workflows of a full cluster get to their end."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows import adding
from quorate.cluster.state_machine.workflows.steps import headroom
from tests.workloads.full_cluster.workload import DRAINS


@planted("headroom-unused", DRAINS, profile="full-cluster")
def _headroom_unused(stack: ExitStack) -> None:
    replace(stack, headroom, "may_borrow", constant(False))


@planted("step-results-refused", "a full cluster accepts a step's result", profile="full-cluster")
def _step_results_refused(stack: ExitStack) -> None:
    def claim(original: Any, state: State, task: Task, *rest: Any) -> Any:
        return headroom.refuse_children(state, task) or original(state, task, *rest)

    wrap(stack, adding, "_claim", claim)
