"""The invariants of schedules, each checked by a full scan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from quorate.cluster.state_machine.schedules.records import Schedule, Schedules, by_timer
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Holds


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    yield from _open_tasks(state)
    yield from _overruns(state)
    yield from _collections(state)
    for key, schedule in state.of(Schedules).by_key.items():
        if key != schedule.name or schedule.definition.spec.schedule != schedule.name:
            yield f"schedule {schedule.name} is stored under the key {key}"
        yield from _occurrences(state, schedule)


def _open_tasks(state: State) -> Iterator[str]:
    """`open_tasks` lists exactly the unfinished tasks of each schedule."""
    expected: dict[str, list[str]] = {}
    for task in state.tables.tasks.values():
        if task.spec.schedule is not None and not task.status.is_final:
            expected.setdefault(task.spec.schedule, []).append(task.id)
    actual = {key: sorted(tasks) for key, tasks in state.of(Schedules).open_tasks.items()}
    if actual != {key: sorted(tasks) for key, tasks in expected.items()}:
        yield f"schedules.open_tasks is {actual}, expected {expected}"


def _overruns(state: State) -> Iterator[str]:
    """`overruns` counts the runs of each schedule that have timed out but may go on."""
    specs = [overrun.spec.plain for overrun in state.flow.overruns.by_deadline]
    specs += [hold.spec for hold in state.of(Holds).by_number.values() if hold.has_ended]
    expected = Counter(spec.schedule for spec in specs if spec.schedule)
    if expected != state.of(Schedules).overruns:
        yield "the schedules do not match their overruns"


def _collections(state: State) -> Iterator[str]:
    """The timers, `unplanned` and the counters are consistent with the schedules."""
    schedules = state.of(Schedules)
    for schedule in schedules:
        timer = schedules.timer_of(schedule)
        if schedule.timer != timer:
            yield f"schedule {schedule.name} has timer {schedule.timer} instead of {timer}"
    if list(schedules) != sorted(schedules.by_key.values(), key=lambda schedule: schedule.name):
        yield "the listing of schedules does not match the table"
    timed = [schedule for schedule in schedules if schedule.timer is not None]
    if list(schedules.timers) != sorted(timed, key=by_timer):
        yield "the timers do not match the schedules"
    unplanned = {schedule.number: schedule for schedule in schedules if schedule.needs_occurrences}
    if schedules.unplanned != unplanned:
        yield "schedules.unplanned does not match the schedules that need more run times"
    paused = sum(schedule.is_paused for schedule in schedules)
    if schedules.paused != paused:
        yield f"{schedules.paused} schedules counted as paused, {paused} found"
    numbers = [schedule.number for schedule in schedules]
    has_duplicates = len(dict.fromkeys(numbers)) != len(numbers)
    if has_duplicates or max(numbers, default=0) > schedules.newest_number:
        yield f"schedule numbers are not unique, or exceed newest_number: {numbers}"


def _occurrences(state: State, schedule: Schedule) -> Iterator[str]:
    """A schedule's occurrences are sorted, and each of its unfinished tasks has a `run_at_ms`."""
    occurrences = (schedule.after_ms, *schedule.occurrences)
    if any(later <= earlier for earlier, later in pairwise(occurrences)):
        yield f"schedule {schedule.name} has its run times in the wrong order: {occurrences}"
    for task_id in state.of(Schedules).open_tasks.get(schedule.name, ()):
        task = state.tables.tasks[task_id]
        if task.run_at_ms is None:
            yield f"task {task_id} of schedule {schedule.name} has no run_at_ms"
