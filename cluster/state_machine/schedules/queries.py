"""Queries about schedules, and their results.

They follow the conventions in `state_machine/queries.py`.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.paging import page_of
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Schedule, Schedules
from quorate.cluster.state_machine.scope import Hides, all_queues, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType


class LastRun(NamedTuple):
    """The newest task of a schedule."""

    occurrence_ms: int
    task_id: str
    status: TaskStatus | None  # None if the task was removed.


class ScheduleView(NamedTuple):
    """A schedule as it was when the query was answered. Times are calendar time in ms."""

    name: str
    definition: Definition
    queue: str  # The queue that its next task would get, which may be that of the task's type.
    is_paused: bool
    note: str | None
    after_ms: int  # All occurrences up to this time have been handled.
    occurrences: tuple[int, ...]  # The next occurrences, as far as they are known.
    is_last_known: bool  # Whether the schedule ends with the last of `occurrences`.
    # An occurrence that is postponed until the schedule's earlier tasks have ended.
    queued_ms: int | None
    last: LastRun | None
    submitted: int
    missed: int
    skipped: int
    backlog: int  # How many missed occurrences still wait to run.
    owners: tuple[str, ...] = ()


class SchedulePage(NamedTuple):
    """A page of schedules, sorted by name, and the cursor of the next page."""

    schedules: tuple[ScheduleView, ...]
    next: str | None


class ScheduleCounts(NamedTuple):
    """The number of schedules, and how many occurrences were submitted, missed and skipped.

    The occurrences of schedules that have since been deleted are still counted.
    """

    active: int
    paused: int
    ended: int  # The schedules that are not paused, and have no further occurrence.
    submitted_ever: int
    missed_ever: int
    skipped_ever: int


class Unplanned(NamedTuple):
    """A schedule whose next occurrences the leader must compute: see `Plan`."""

    name: str
    number: int
    after_ms: int
    occurrences: tuple[int, ...]
    timing: Timing
    catch_up: CatchUp
    jitter_ms: int


class ZonedPage(NamedTuple):
    """Schedules whose occurrences depend on time zone data, and the cursor of the next page."""

    schedules: tuple[Unplanned, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class GetSchedule(Query[ScheduleView | None]):
    """One schedule; None if it does not exist."""

    name: str


@dataclass(frozen=True, slots=True)
class ListSchedules(Query[SchedulePage]):
    """The schedules."""

    limit: int = 50
    cursor: str | None = None  # The `next` cursor of the previous page.
    sees: Sees | None = None


@dataclass(frozen=True, slots=True)
class CountSchedules(Query[ScheduleCounts]):
    """Count the schedules."""


@dataclass(frozen=True, slots=True)
class ListUnplanned(Query[tuple[Unplanned, ...]]):
    """The schedules whose next occurrences the leader must compute, in no defined order."""

    limit: int


@dataclass(frozen=True, slots=True)
class ListZoned(Query[ZonedPage]):
    """The non-UTC schedules whose next occurrences have already been computed."""

    limit: int  # How many schedules are examined.
    cursor: str = ""  # The `next` cursor of the previous page.


@answers(GetSchedule, scope=no_queue, hides=Hides.RESULT)
def get(state: State, query: GetSchedule) -> ScheduleView | None:
    """The schedule, if it exists."""
    schedule = state.of(Schedules).by_key.get(query.name)
    return None if schedule is None else _view(state, schedule)


@answers(ListSchedules, scope=no_queue, hides=Hides.RECORDS | Hides.CURSORS)
def list_page(state: State, query: ListSchedules) -> SchedulePage:
    """A page of the schedules. Its cursor is the name of the last schedule."""
    sees, queue_of = query.sees, state.of(OptionsByType).queue_of
    later = state.of(Schedules).after(query.cursor or "")
    schedules, cursor = page_of(
        later,
        query.limit,
        key=lambda schedule: schedule.name,
        is_wanted=lambda schedule: sees is None or sees(queue_of(schedule.definition.spec)),
    )
    return SchedulePage(tuple([_view(state, schedule) for schedule in schedules]), cursor)


@answers(CountSchedules, scope=all_queues, hides=Hides.NOTHING)
def count(state: State, _query: CountSchedules) -> ScheduleCounts:
    """The number of schedules and their occurrence counters."""
    schedules = state.of(Schedules)
    unpaused = [schedule for schedule in schedules if not schedule.is_paused]
    ended = sum(schedule.is_last_known and not schedule.occurrences for schedule in unpaused)
    return ScheduleCounts(
        len(schedules) - schedules.paused - ended,
        schedules.paused,
        ended,
        schedules.submitted_ever,
        schedules.missed_ever,
        schedules.skipped_ever,
    )


@answers(ListUnplanned, scope=all_queues, hides=Hides.NOTHING)
def list_unplanned(state: State, query: ListUnplanned) -> tuple[Unplanned, ...]:
    """The schedules whose next occurrences the leader must compute."""
    return tuple(map(_unplanned, islice(state.of(Schedules).unplanned.values(), query.limit)))


@answers(ListZoned, scope=all_queues, hides=Hides.NOTHING)
def list_zoned(state: State, query: ListZoned) -> ZonedPage:
    """A page of non-UTC schedules, which a new leader checks against its own time zone data."""
    page = list(islice(state.of(Schedules).after(query.cursor), query.limit))
    zoned = (
        _unplanned(schedule)
        for schedule in page
        if (schedule.definition.timing.cron or schedule.definition.timing.counts_local_days)
        and schedule.definition.timing.timezone != "UTC"
        and schedule.number not in state.of(Schedules).unplanned
    )
    return ZonedPage(tuple(zoned), page[-1].name if len(page) == query.limit else None)


def _unplanned(schedule: Schedule) -> Unplanned:
    definition = schedule.definition
    return Unplanned(
        schedule.name,
        schedule.number,
        schedule.after_ms,
        schedule.occurrences,
        definition.timing,
        definition.catch_up,
        definition.jitter_ms,
    )


def _view(state: State, schedule: Schedule) -> ScheduleView:
    return ScheduleView(
        name=schedule.name,
        definition=schedule.definition,
        queue=state.of(OptionsByType).queue_of(schedule.definition.spec),
        is_paused=schedule.is_paused,
        note=schedule.note,
        after_ms=max(schedule.after_ms, schedule.paused_until_ms),
        occurrences=schedule.occurrences,
        is_last_known=schedule.is_last_known,
        queued_ms=schedule.queued_ms,
        last=_last(state, schedule),
        submitted=schedule.submitted,
        missed=schedule.missed,
        skipped=schedule.skipped,
        backlog=len(schedule.backlog),
        owners=schedule.owners,
    )


def _last(state: State, schedule: Schedule) -> LastRun | None:
    if schedule.last_ms is None or schedule.last_task_id is None:
        return None
    task = state.task(schedule.last_task_id)
    archived = state.of(Archive).last_runs.get(schedule.name)
    status = archived[1] if archived and archived[0] == schedule.last_task_id else None
    return LastRun(schedule.last_ms, schedule.last_task_id, status if task is None else task.status)
