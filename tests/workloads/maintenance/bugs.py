"""Planted bugs in the maintenance mode, in refused types, and in cancelling operations."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_command, wrap
from quorate.cluster.replication import sequencer
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import Noted
from quorate.cluster.state_machine.maintenance import mode
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations.commands import CancelOperation
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.scheduling import scheduler
from quorate.cluster.state_machine.state import State
from tests.workloads.maintenance import invariants as rules

PROFILE = "held"


def _ignoring_the_mode(original: Callable[..., Any]) -> Callable[..., Any]:
    def call(state: State, *args: Any) -> Any:
        before = state.of(Maintenance).mode
        state.of(Maintenance).mode = None
        try:
            return original(state, *args)
        finally:
            state.of(Maintenance).mode = before

    return call


@planted("leases-in-maintenance", removes=rules.NO_LEASES, profile=PROFILE)
def _leases_in_maintenance(stack: ExitStack) -> None:
    replace(stack, scheduler, "match", _ignoring_the_mode)


@planted("timers-in-maintenance", removes=rules.NO_TIMERS, profile=PROFILE)
def _timers_in_maintenance(stack: ExitStack) -> None:
    def run_timers(original: Any, state: State) -> Any:
        if state.of(Maintenance).mode is not None:
            timers._run_all(state)
        return original(state)

    wrap(stack, timers, "run_timers", run_timers)


@planted("ticks-in-maintenance", removes=rules.NO_TICKS, profile=PROFILE)
def _ticks_in_maintenance(stack: ExitStack) -> None:
    replace(stack, timers, "next_wall_ms", _ignoring_the_mode)


@planted("plans-in-maintenance", removes=rules.NO_PLANS, profile=PROFILE)
def _plans_in_maintenance(stack: ExitStack) -> None:
    replace(stack, sequencer, "_HELD_DUTIES", lambda _duties: frozenset())


@planted("submissions-in-maintenance", removes=rules.NO_WORK, profile=PROFILE)
def _submissions_in_maintenance(stack: ExitStack) -> None:
    replace(stack, Maintenance, "refuse_work", constant(None))


@planted("runs-end-with-maintenance", removes=rules.RUNS_KEPT, profile=PROFILE)
def _runs_end_with_maintenance(stack: ExitStack) -> None:
    replace(stack, mode, "_restart_timeouts", constant(None))


@planted("operations-in-maintenance", removes=rules.OPERATIONS_WAIT, profile=PROFILE)
def _operations_in_maintenance(stack: ExitStack) -> None:
    replace(stack, Operations, "set_held", constant(None))


@planted("operations-not-cancelled", removes=rules.OPERATIONS_WAIT, profile=PROFILE)
def _operations_not_cancelled(stack: ExitStack) -> None:
    replace_command(stack, CancelOperation, constant(Noted(is_news=True)))


@planted("refused-types-accepted", removes=rules.TYPES_REFUSED, profile=PROFILE)
def _refused_types_accepted(stack: ExitStack) -> None:
    replace(stack, Maintenance, "refuse_type", constant(None))
