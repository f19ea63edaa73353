"""Calendar time: the dates that tasks wait for, and the times shown to people.

Everything else uses wall time, which never goes backward and advances only with the clocks of a
majority. So a single wrong clock cannot change it. When the majority's clocks are set back, wall
time continues, and the calendar offset is reduced by the difference. So a task with a date runs at
that date, even if the clocks were wrong when it was submitted.
"""

from __future__ import annotations

from typing import overload

from quorate.cluster.state_machine.commands import Noted, SetCalendar
from quorate.cluster.state_machine.model import Task
from quorate.cluster.state_machine.state import State

DATES_FROM = 3  # The first state machine version in which dates are separate from delays.


def set_offset(state: State, command: SetCalendar) -> Noted:
    """Set the difference between the members' clocks and wall time."""
    if command.offset_ms == state.calendar_offset_ms:
        return Noted(is_news=False)
    state.calendar_offset_ms = command.offset_ms
    state.schedules.calendar_set_back(date_ms(state, state.now.wall_ms))
    return Noted(is_news=True)


@overload
def date_ms(state: State, wall_ms: int) -> int: ...
@overload
def date_ms(state: State, wall_ms: int | None) -> int | None: ...
def date_ms(state: State, wall_ms: int | None) -> int | None:
    """The calendar time to show for a wall time."""
    return None if wall_ms is None else wall_ms + state.calendar_offset_ms


def run_date_ms(state: State, task: Task) -> int | None:
    """The calendar time from which *task* may run.

    A time that was already in the past at submission is returned without the calendar offset.
    """
    run_at_ms = task.run_at_ms
    if run_at_ms is None or task.is_dated or run_at_ms <= task.created.wall_ms:
        return run_at_ms
    return run_at_ms + state.calendar_offset_ms


def run_at_ms(state: State, task: Task) -> int | None:
    """The wall time from which *task* may run, using the current calendar offset."""
    if task.run_at_ms is None or not task.is_dated:
        return task.run_at_ms
    return task.run_at_ms - state.calendar_offset_ms


def set_expiry(state: State, task: Task) -> None:
    """Make *task* expire at its start time plus its TTL, using the current calendar offset."""
    ttl_ms = task.kind.policy.ttl_ms
    begins_ms = run_at_ms(state, task)
    if ttl_ms is not None and begins_ms is not None:
        task.expires_at_ms = begins_ms + ttl_ms
