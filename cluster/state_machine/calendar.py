"""Calendar time: the dates that tasks wait for, and the times shown to people.

Calendar time is wall time plus the *calendar offset*. Wall time, which is used for delays, retries
and expiries, never goes backward. It jumps forward only if the clocks of a majority of the nodes
agree, so a single wrong clock cannot change it.

If the clocks of a majority are set back, wall time keeps running and the offset is reduced, so that
calendar time follows the clocks. A task with a `run_at` date therefore runs at that date, even if
the clocks were wrong when it was submitted.
"""

from __future__ import annotations

from typing import overload

from quorate.cluster.state_machine.commands import Noted, SetCalendar
from quorate.cluster.state_machine.model import Task
from quorate.cluster.state_machine.state import State

# The first state machine version in which `run_at` dates use calendar time, not wall time.
DATES_FROM = 3


def set_offset(state: State, command: SetCalendar) -> Noted:
    """Set the calendar offset: the time on the nodes' system clocks minus wall time."""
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
    """Convert a wall time to the calendar time that users see."""
    return None if wall_ms is None else wall_ms + state.calendar_offset_ms


def run_date_ms(state: State, task: Task) -> int | None:
    """The calendar time from which *task* may run.

    If the submitter gave a date, past or future, it is returned unchanged. The calendar offset is
    added only to a time that was computed from a delay.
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
