"""Planted bugs in the timeouts of prefetched tasks."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import planted, replace, wrap
from quorate.chaos.simulation.workloads.prefetching.invariants import STARTED, WHOLE
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases

PROFILE = "prefetched-timeouts"


@planted("prefetch-shortens-timeout", removes=WHOLE, profile=PROFILE)
def _prefetch_shortens_timeout(stack: ExitStack) -> None:
    replace(stack, leases, "PREFETCH_WAIT_MS", lambda _original: 0)


@planted("unstarted-tasks-time-out", removes=STARTED, profile=PROFILE)
def _unstarted_tasks_time_out(stack: ExitStack) -> None:
    def grant(original: Any, state: State, task: Task, worker: Worker, **options: bool) -> None:
        original(state, task, worker, **options)
        if task.run is not None and task.run.awaits_start:
            leases.confirm_start(state, task, task.run)

    wrap(stack, leases, "grant", grant)
