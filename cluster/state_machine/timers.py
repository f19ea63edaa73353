"""Runs what is due after the commands of a log entry: the timers of all parts, and the scheduler.

Each log entry has a work budget of `UNITS_MAX` actions. Any further due actions are left for the
next entry. In maintenance mode, only the timers that are marked for it run or have a deadline.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.base.values.rule_versions import HALVING_FROM, ONE_ORDER_FROM
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.former_rules import former_isolation
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.scheduling import isolation, scheduler
from quorate.cluster.state_machine.state import State

UNITS_MAX = 1_000

_Rule = Callable[[State], bool]  # See `Timer.run_due`.


def run_timers(state: State) -> int:
    """Run as many due actions as the log entry's work budget allows. Return how many ran."""
    if state.flow.timers.first is not None:
        usage.open_due(state)
    before = state.units_left
    if state.of(Maintenance).mode is None:
        _run_all(state)
        _lease(state)
    else:
        _apply(state, tuple([timer.run_due for timer in state.parts.in_maintenance]), before)
        scheduler.match(state)
    if state.flow.postponed:  # Suspects have had the first chance at these limiters' units.
        usage.reopen_postponed(state)
        scheduler.match(state)
    if not state.units_left:
        _continue_isolation(state)
    return before - state.units_left


def next_cluster_ms(state: State) -> int | None:
    """The cluster time at which the next action is due."""
    if state.of(Maintenance).mode is not None:
        deadlines = tuple([timer.next_ms for timer in state.parts.in_maintenance])
        return _earliest(state, deadlines, None)
    # A scheduler pass that the last entry has not finished is due now.
    next_ms = state.now.cluster_ms if state.groups.fresh else None
    if state.groups.reserved and state.machine_version >= HALVING_FROM:
        next_ms = _earlier(next_ms, isolation.next_ms(state))
    limiter = state.flow.timers.first
    if limiter is not None and limiter.timer is not None:
        next_ms = _earlier(next_ms, limiter.timer[0])
    return _earliest(state, state.parts.cluster_deadlines, next_ms)


def next_wall_ms(state: State) -> int | None:
    """The wall time at which the next action is due."""
    if state.of(Maintenance).mode is not None:
        return None
    return _earliest(state, state.parts.wall_deadlines, None)


def _earliest(
    state: State, deadlines: tuple[Callable[[State], int | None], ...], next_ms: int | None
) -> int | None:
    for deadline in deadlines:
        due_ms = deadline(state)
        if due_ms is not None and (next_ms is None or due_ms < next_ms):
            next_ms = due_ms
    return next_ms


def _earlier(one: int | None, other: int) -> int:
    return other if one is None else min(one, other)


def _run_all(state: State) -> None:
    """Share the work budget among the timers, by their urgency.

    Background timers get half of what the urgent ones leave, and then what the ordinary ones leave.
    """
    parts = state.parts
    _apply(state, parts.urgent, state.units_left)
    left = state.units_left
    _apply(state, parts.background, (left + 1) // 2)
    has_background_work = state.units_left < left
    _apply(state, parts.ordinary, state.units_left)
    if has_background_work:
        _apply(state, parts.background, state.units_left)


def _apply(state: State, rules: tuple[_Rule, ...], units_max: int) -> None:
    """Call each of *rules* until it returns False. Stop after *units_max* units of work."""
    stop_at = state.units_left - units_max
    for rule in rules:
        while state.units_left > stop_at and rule(state):
            state.units_left -= 1


def _continue_isolation(state: State) -> None:
    """Leave suspects and tasks aside to the next entry. `fresh` makes the leader propose one."""
    is_due = state.machine_version >= ONE_ORDER_FROM and state.of(Maintenance).mode is None
    if is_due and (state.ready.suspects or state.groups.reserved or state.ready.aside.lines):
        state.groups.mark_groups(state.groups.by_profile.values())


def _lease(state: State) -> None:
    """Lease the tasks that can start now, also those that may have crashed a worker."""
    is_halving = state.machine_version >= HALVING_FROM
    if state.groups.reserved and is_halving:
        isolation.end_reservations(state)
    scheduler.match(state)
    if state.units_left and (state.ready.suspects or state.groups.reserved):
        (isolation.isolate if is_halving else former_isolation.isolate)(state)
        scheduler.match(state)  # Workers whose reservation has ended can get tasks again.
