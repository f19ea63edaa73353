"""Planted bugs in the counting of dropped leases."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import planted, wrap
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.scheduling import dropped_leases
from quorate.cluster.state_machine.state import State
from tests.workloads.dropped_leases.workload import RULE


@planted("stalls-count-as-drops", removes=RULE, profile="dropped-leases")
def _stalls_count_as_drops(stack: ExitStack) -> None:
    def revoke(original: Any, state: State, task: Task, **_options: bool) -> None:
        original(state, task, counts=True)

    wrap(stack, dropped_leases, "_revoke", revoke)
