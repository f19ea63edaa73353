"""Schedules as a part of the state."""

from __future__ import annotations

from operator import attrgetter

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.rule_versions import SET_BACKS_FROM
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.layouts import Layout
from quorate.cluster.state_machine.model import Correction
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.schedules import due_occurrences
from quorate.cluster.state_machine.schedules.records import Definition, Overlap, Schedule, Schedules
from quorate.cluster.state_machine.schedules.sizes import schedule_bytes
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import paused_runs

# The counters of all schedules. Add new ones only at the end.
COUNTS = ("newest_number", "submitted_ever", "missed_ever", "skipped_ever")
_SCHEDULES = Layout(
    Schedule,
    last={3: "skipped", 10: "backlog", 12: "skipped_in_row"},
    derived=("timer", "owners"),
    namespace_at=0,
)


def _dump_counts(state: State) -> Contents:
    if state.of(Schedules).newest_number:
        yield attrgetter(*COUNTS)(state.of(Schedules))


def _load_counts(loading: Loading, *counts: int) -> None:
    for name, value in zip(COUNTS, counts, strict=False):
        setattr(loading.state.of(Schedules), name, value)


def _dump(state: State) -> Contents:
    for schedules in batches(state.of(Schedules), schedule_bytes):
        yield _SCHEDULES.rows(state, schedules, definition=attrgetter("plain"))


def _load(loading: Loading, *rows: Row) -> None:
    for _, name, definition, *rest in rows:
        schedule = Schedule(name, Definition.of_plain(definition), *rest)
        loading.state.of(Schedules).add(schedule)


def _task_opened(state: State, task: Task) -> None:
    if task.spec.schedule is not None:
        state.of(Schedules).task_opened(task)


def _task_ended(state: State, task: Task) -> None:
    if task.spec.schedule is not None:
        state.of(Schedules).task_ended(task)
        paused_runs.review(state, task.spec.schedule)


def _overrun_changed(state: State, spec: TaskSpec, change: int) -> None:
    if spec.schedule is not None:
        state.of(Schedules).count_overrun(spec.schedule, change)


def _forbids_overlap(state: State, spec: SharedSpec) -> bool:
    if spec.schedule is None:
        return False
    schedule = state.of(Schedules).by_key.get(spec.schedule)
    return schedule is not None and schedule.definition.overlap is not Overlap.ALLOW


def _calendar_changed(state: State, undone: list[Correction]) -> None:
    schedules = state.of(Schedules)
    for correction in undone:
        schedules.calendar_restored(correction)
    is_sorted = state.machine_version >= SET_BACKS_FROM
    schedules.calendar_set_back(calendar.date_ms(state, state.now.wall_ms), is_sorted=is_sorted)


SCHEDULES = Part(
    records=Schedules,
    sections=(
        Section("schedule_counts", _dump_counts, _load_counts),
        Section("schedules", _dump, _load),
    ),
    free=None,
    timers=(Timer(Clock.WALL, due_occurrences.next_ms, due_occurrences.take_due),),
    task_opened=_task_opened,
    task_ended=_task_ended,
    overrun_changed=_overrun_changed,
    forbids_overlap=_forbids_overlap,
    calendar_changed=_calendar_changed,
)
