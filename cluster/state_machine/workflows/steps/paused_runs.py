"""A run that only waits for a resume does not hold up its schedule.

The schedule looks at its runs whenever it is due, and whenever one of them ends. A run in which
other steps still work goes on counting, so that the next run does not overlap with those.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.model import BLOCKED, PENDING
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.steps import Steps, children_of
from quorate.cluster.state_machine.records.tasks import Task, key_of, steps_of
from quorate.cluster.state_machine.schedules.records import Overlap, Schedules
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Holds


def review(state: State, name: str) -> None:
    """Update `Schedule.has_only_paused_runs`, and the timer that depends on it."""
    schedules = state.of(Schedules)
    schedule = schedules.by_key.get(name)
    if schedule is not None:
        may_wait = schedule.definition.overlap is not Overlap.ALLOW and schedules.has_runs(name)
        schedule.has_only_paused_runs = may_wait and not is_held_up(state, name)
        schedules.refresh(schedule)


def is_held_up(state: State, name: str) -> bool:
    """Whether the schedule has a run that is not stalled."""
    schedules, tasks = state.of(Schedules), state.tables.tasks
    if not state.tables.listing.paused:
        return schedules.has_runs(name)
    if not all(is_stalled(tasks[task_id]) for task_id in schedules.open_tasks.get(name, ())):
        return True
    # The descendants of a run that has ended count as one overrun: see `holds.py`.
    holds = state.of(Holds).by_number.values() if name in schedules.overruns else ()
    ended = [hold for hold in holds if hold.has_ended and hold.spec.schedule == name]
    survivors = [list(_survivors(state, hold.task_id)) for hold in ended]
    stalled = [tops for tops in survivors if tops and all(map(is_stalled, tops))]
    return schedules.overruns.get(name, 0) > len(stalled)


def is_stalled(task: Task) -> bool:
    """Whether *task* has a pause, and no other function or child of it can go on."""
    if task.status is not BLOCKED or not pauses.has_pause(task):
        return False
    still_open = (steps_of(task) or Steps(0)).open_steps()
    is_retrying = any(step.attempts is not None and not step.is_paused for step in still_open)
    if is_retrying and not pauses.is_paused_child(task):
        return False
    children = filter(None, map(task.spec.tables.tasks.get, children_of(still_open)))
    return all(is_stalled(child) or _waits_for_others(child) for child in children)


def _waits_for_others(child: Task) -> bool:
    """Whether *child* cannot start before another task has ended, which may be a paused one."""
    if child.status is PENDING:
        return key_of(child) is not None and not child.has_key
    return child.status is BLOCKED and not child.spec.has_steps


def _survivors(state: State, ended_id: str) -> Iterator[Task]:
    """The highest unfinished descendants of a task that has ended."""
    for child in state.tables.listing.children.get(ended_id, []):
        yield from _survivors(state, child.id) if child.status.is_final else [child]
