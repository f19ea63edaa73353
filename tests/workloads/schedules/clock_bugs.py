"""Planted bugs in the correction of clocks that only schedules show."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.submitting import adding


@planted(
    "partial-corrections-caught-up",
    removes="schedules do not catch up on a jump that corrects the clocks only in part",
    profile="stepped-clocks",
)
def _partial_corrections_caught_up(stack: ExitStack) -> None:
    def update(original: Any, state: Any, command: Any) -> Any:
        undone = original(state, command)
        return [] if state.set_backs else undone

    wrap(stack, calendar, "_update_set_backs", update)


@planted(
    "handled-moments-missed",
    removes="after the clocks are corrected, schedules do not catch up on what they have handled",
    profile="corrected-clocks",
)
def _handled_moments_missed(stack: ExitStack) -> None:
    replace(stack, Schedules, "calendar_restored", constant(None))


@planted(
    "past-dates-are-delays",
    removes="a past `run_at` stays a date while the calendar is ahead of wall time",
    profile="corrected-clocks",
)
def _past_dates_are_delays(stack: ExitStack) -> None:
    # No cluster reaches a version this high, so the older rule stays in force.
    replace(stack, adding, "PAST_DATES_FROM", lambda version: version + 100)

    # In the simulation only schedules set `run_at`, and every version reports theirs as a date.
    def run_date_ms(state: Any, task: Any) -> Any:
        is_delay = calendar.was_early(task) and not task.is_dated
        return task.run_at_ms + state.calendar_offset_ms if is_delay else task.run_at_ms

    replace(stack, calendar, "run_date_ms", lambda _original: run_date_ms)
