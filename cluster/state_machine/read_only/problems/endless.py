"""Finds work that goes on without ending: tasks that repeat, and schedules that skip their runs.

No limit of attempts ends a task that snoozes or is interrupted. So it is compared with the tasks of
its queue and type that have completed in the last week.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

from quorate.cluster.state_machine.model import RETRYING
from quorate.cluster.state_machine.read_only.problems import history
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    chunks,
    tally_of,
)
from quorate.cluster.state_machine.read_only.problems.progress import (
    BOUND_FACTOR,
    NO_HISTORY_MS,
    Judge,
    LongRuns,
    held_up_by,
)
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.schedules.due_occurrences import has_full_backlog
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.statistics import repeats
from quorate.cluster.state_machine.statistics.lapses import SKIPPED
from quorate.cluster.state_machine.statistics.records import Key
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.records import Workflows

REPEATING_TASKS: Final = "repeating_tasks"

REPEATS_MIN: Final = 5
BOUND_MIN_MS: Final = 300_000
_STOPPED_MS: Final = 3_600_000
_TASK_WORK: Final = 16

# By the number of a task: the task, and the wall times of its first and its last repeat.
_Rows = dict[int, tuple[Task, int, int]]


class Skips(Tally):
    """The newest runs of a schedule, all of which were skipped."""

    waiting = 0  # The runs of a backlog that is full.

    def is_warning(self, now_ms: int) -> bool:
        """Whether it is more than one overlap, or than a slow task of a frequent schedule."""
        has_stopped = self.count > 1 and now_ms - (self.since_ms or 0) >= _STOPPED_MS
        return has_stopped or self.waiting > 0


def count(view: Viewpoint, problems: Problems, judge: Judge) -> Work:
    """Add the problems of this module to *problems*."""
    rows = yield from _long_rows(view, judge)
    keys: dict[Key, None] = {(t.spec.queue, t.spec.type): None for t, _, _ in rows.values()}
    runs = (yield from history.read_runs(view, list(keys))) if keys else {}
    longest = {key: runs[key].longest_task_ms() for key in keys}
    for task, first_ms, last_ms in rows.values():
        key = task.spec.queue, task.spec.type
        longest_ms = longest[key]
        bound_ms = BOUND_FACTOR * (longest_ms or 0)
        if not runs[key].total.repeated_ms:  # Nobody knows yet how long its polling takes.
            bound_ms = max(bound_ms, NO_HISTORY_MS)
        if last_ms - first_ms >= bound_ms and not judge.is_in_way(task):
            tally = tally_of(problems, Subject(REPEATING_TASKS, *key), LongRuns)
            tally.add(task, 1, first_ms)
            tally.longest_ms = longest_ms
            waiting, schedules = held_up_by(view, task)
            tally.waiting.update(dict.fromkeys(waiting))
            tally.schedules.update(dict.fromkeys(schedules))
        yield _TASK_WORK
    yield from _skipping_schedules(view, problems)


def _long_rows(view: Viewpoint, judge: Judge) -> Generator[int, None, _Rows]:
    rows: _Rows = {}

    def add(task: Task, first_ms: int, last_ms: int) -> None:
        if last_ms - first_ms >= BOUND_MIN_MS and view.sees(task.spec.queue):
            rows[task.number] = task, first_ms, last_ms

    pages = [page.tasks for page in view.state.tables.listing.pages() if page.statuses[RETRYING]]
    for tasks in [*pages, *chunks([running.task for running in judge.running])]:
        work = len(tasks) // 4
        for task in tasks:
            if task.run and task.run.deliveries >= REPEATS_MIN and not task.status.is_final:
                times = repeats.of_task(task, task.run, view.as_wall_ms(0))
                if len(times) >= REPEATS_MIN:
                    add(task, times[-1], times[0])
                work += _TASK_WORK
        yield work
    for steps in chunks(list(view.state.of(Workflows).backoffs)):
        for step in steps:
            attempts = step.attempts
            if step.owner and attempts and not (attempts.has_counted or attempts.waits_for_limit):
                add(step.owner, step.created_ms, attempts.ended_ms)
        yield CHUNK
    return rows


def _skipping_schedules(view: Viewpoint, problems: Problems) -> Work:
    state = view.state
    for chunk in chunks(list(state.of(Schedules))):
        for schedule in [each for each in chunk if each.skipped_in_row and not each.is_paused]:
            spec = schedule.definition.spec
            if view.sees(queue := state.of(OptionsByType).queue_of(spec)):
                skips = tally_of(problems, Subject(SKIPPED, queue, spec.type, schedule.name), Skips)
                skips.count, skips.task_id = schedule.skipped_in_row, schedule.last_task_id
                skips.waiting = len(schedule.backlog) if has_full_backlog(schedule) else 0
                skips.since_ms = schedule.last_ms and schedule.last_ms - state.calendar_offset_ms
        yield CHUNK
