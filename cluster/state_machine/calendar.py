"""Calendar time: the dates that tasks wait for, and the times shown to people.

Calendar time is wall time plus the *calendar offset*. Wall time, which is used for delays, retries
and expiries, never goes backward, and counts only time that has really passed (`cluster/clock.py`).

If the clocks of a majority are set, wall time keeps running and the offset changes, so that
calendar time follows the clocks. A task with a `run_at` date therefore runs at that date, even if
the clocks were wrong when it was submitted. The state remembers from where the clocks were set
back, so that their correction is recognized even after all nodes have restarted.
"""

from __future__ import annotations

from typing import NamedTuple, overload

from quorate.base.values.rule_versions import DATES_FROM, SET_BACKS_FROM
from quorate.cluster.state_machine.commands import Noted, SetCalendar
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.model import Correction
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State

SET_BACKS_MAX = 8
SET_BACK_MS_MIN = 1_000  # A smaller difference is not remembered.


class SetBack(NamedTuple):
    """The calendar just before the clocks were set back."""

    offset_ms: int
    date_ms: int
    hides_outage: bool  # See `SetCalendar`.


@handles(
    SetCalendar, code=23, since=DATES_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def set_offset(state: State, command: SetCalendar) -> Noted:
    """Set the calendar offset: the time on the nodes' system clocks minus wall time."""
    if command.offset_ms == state.calendar_offset_ms:
        return Noted(is_news=False)
    undone = _update_set_backs(state, command) if state.machine_version >= SET_BACKS_FROM else []
    state.calendar_offset_ms = command.offset_ms
    for part in state.parts:
        if part.calendar_changed is not None:
            part.calendar_changed(state, undone)
    return Noted(is_news=True)


def set_backs(state: State) -> list[SetBack]:
    """The jumps back that no jump forward has undone yet, the oldest first."""
    if not state.set_backs and state.calendar_offset_ms <= -SET_BACK_MS_MIN:
        # Earlier versions have only the offset, which begins at 0.
        return [SetBack(offset_ms=0, date_ms=0, hides_outage=False)]
    return [SetBack(*values) for values in state.set_backs]


def _update_set_backs(state: State, command: SetCalendar) -> list[Correction]:
    """Remember a jump back. Return what a jump forward undoes of each earlier one."""
    before_ms = state.calendar_offset_ms
    now_ms = state.now.wall_ms + command.offset_ms
    jumps = set_backs(state)
    if command.offset_ms < before_ms:
        jumps.append(SetBack(before_ms, date_ms(state, state.now.wall_ms), command.hides_outage))
    elif command.hides_outage:  # The clocks were corrected only in part during an outage.
        jumps = [jump._replace(hides_outage=True) for jump in jumps]
    kept, undone = [], []
    for jump in jumps:
        if jump.offset_ms - command.offset_ms >= SET_BACK_MS_MIN:  # The clocks are still behind it.
            kept.append((jump.offset_ms, jump.date_ms, jump.hides_outage))
        size_ms = min(jump.offset_ms, command.offset_ms) - before_ms  # How much of it is undone.
        if size_ms > 0:
            # What the calendar, with the offset until now, showed at the moment of the jump.
            since_ms = jump.date_ms - (jump.offset_ms - before_ms)
            undone.append(Correction(since_ms, min(jump.date_ms, now_ms), size_ms))
    state.set_backs = tuple(kept[-SET_BACKS_MAX:])
    return undone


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
    # Under older rules, past dates are not marked, but a schedule's time is always a date.
    is_date = task.is_dated or task.spec.schedule is not None
    if task.run_at_ms is None or is_date or not was_early(task):
        return task.run_at_ms
    return task.run_at_ms + state.calendar_offset_ms


def was_early(task: Task) -> bool:
    """Whether *task* had to wait for its date or its delay when it was submitted."""
    if task.run_at_ms is None or task.is_past_date:
        return False
    return task.is_dated or task.run_at_ms > task.created.wall_ms


def run_at_ms(state: State, task: Task) -> int | None:
    """The wall time from which *task* may run, using the current calendar offset."""
    if task.run_at_ms is None or not (task.is_dated or task.is_past_date):
        return task.run_at_ms
    return task.run_at_ms - state.calendar_offset_ms


def set_expiry(state: State, task: Task) -> None:
    """Make *task* expire at its start time plus its TTL, using the current calendar offset."""
    ttl_ms = task.spec.policy.ttl_ms
    begins_ms = run_at_ms(state, task)
    if ttl_ms is not None and begins_ms is not None:
        task.expires_at_ms = begins_ms + ttl_ms
