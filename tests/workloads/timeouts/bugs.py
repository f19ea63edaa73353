"""Planted bugs in timeouts."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap, wrap_command
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, timeouts
from quorate.cluster.state_machine.tasks.commands import Complete
from tests.workloads.timeouts import invariants

PROFILE = "timeouts"


@planted("clock-counts-timeouts", removes=invariants.CONFIRMED, profile=PROFILE)
def _clock_counts_timeouts(stack: ExitStack) -> None:
    replace(stack, timeouts, "OVERDUE_FROM", lambda _original: NEWEST_VERSION + 1)


@planted("retries-overtake-threads", removes=invariants.CONFIRMED, profile=PROFILE)
def _retries_overtake_threads(stack: ExitStack) -> None:
    wrap(stack, timeouts, "confirm", lambda original, *args: original(*args[:-1], 0))


@planted("timeouts-never-count", removes=invariants.COUNTED, profile=PROFILE)
def _timeouts_never_count(stack: ExitStack) -> None:
    replace(stack, timeouts, "count", constant(None))


@planted("late-results-refused", removes=invariants.LATE_RESULT, profile=PROFILE)
def _late_results_refused(stack: ExitStack) -> None:
    def complete(original: Any, state: State, command: Complete) -> Any:
        task = state.task(command.task_id)
        if task is not None and task.run is not None and task.run.is_overdue:
            return leases.lost(task, command.lease_token)
        return original(state, command)

    wrap_command(stack, Complete, complete)
