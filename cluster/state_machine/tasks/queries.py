"""Queries about the status, counts, durations and transitions of tasks, and their results."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from quorate.base.values.events import Event, Position, worker_and_actor
from quorate.cluster.state_machine import calendar, event_dates, event_history
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.event_history import Entry
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.durations import DurationsRow
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import (
    Hides,
    all_queues,
    no_queue,
    of_task,
)
from quorate.cluster.state_machine.state import State


class Counts(NamedTuple):
    """Task counts by status and in total, the active workers and their blocked slots."""

    by_status: tuple[tuple[TaskStatus, int], ...]  # All statuses, in the order of the enumeration.
    completed_ever: int
    workers_active: int
    submitted_ever: int
    slots_blocked: int
    dead_letters: int = 0  # The failed tasks, without children.


@dataclass(frozen=True, slots=True)
class GetCounts(Query[Counts]):
    """The counters. They are kept up to date, so this needs no scan."""


@answers(GetCounts, scope=no_queue, hides=Hides.COUNTS)
def count(state: State, _query: GetCounts) -> Counts:
    """The counters."""
    tally = state.tables.tally
    blocked = state.groups.blocked_slots.items()
    return Counts(
        by_status=tuple(tally.by_status.items()),
        completed_ever=tally.completed_ever,
        workers_active=tally.workers_active,
        submitted_ever=tally.submitted_ever,
        slots_blocked=sum(slots for _, slots in blocked),
        dead_letters=state.tables.dead.count(),
    )


@dataclass(frozen=True, slots=True)
class ListDurations(Query[tuple[DurationsRow, ...]]):
    """How long the tasks of each type waited and ran."""


@answers(ListDurations, scope=all_queues, hides=Hides.NOTHING)
def list_durations(state: State, _query: ListDurations) -> tuple[DurationsRow, ...]:
    """The wait and run times of each task type, in the order in which the types first ran."""
    return tuple(state.tables.durations.rows())


class TaskTimeline(NamedTuple):
    """A task's transitions: the submission, and the newest of the later transitions."""

    entries: tuple[Entry, ...]
    dropped: int  # How many entries were dropped between `entries[0]` and `entries[1]`.
    # The position of each entry's event; None if the event is no longer kept.
    positions: tuple[Position | None, ...]
    dates_ms: tuple[int | None, ...]  # Of each entry, if it is known.
    actors: tuple[str | None, ...]  # Who has caused each entry.


@dataclass(frozen=True, slots=True)
class GetTimeline(Query[TaskTimeline | None]):
    """A task's transitions; None if the task does not exist."""

    task_id: str


@answers(GetTimeline, scope=of_task, hides=Hides.NOTHING)
def timeline(state: State, query: GetTimeline) -> TaskTimeline | None:
    """The transitions of a task, if it exists."""
    task = lookups.read_task(state, query.task_id)
    if task is None:
        return None
    later = event_history.EMPTY if task.run is None else task.run.timeline
    entries = [_submission(task)]
    actors = [task.extras.submitted_by if task.extras else None]
    for entry in event_history.entries(later):
        worker_id, actor = worker_and_actor(entry.worker_id)
        entries.append(entry._replace(worker_id=worker_id))
        actors.append(actor)
    dates_ms = [event_dates.date_ms(state, entry) for entry in entries]
    dates_ms[0] = dates_ms[0] or calendar.date_ms(state, task.created.wall_ms)
    dropped = event_history.dropped(later)
    positions = _positions(state, task.id, tuple(entries))
    return TaskTimeline(tuple(entries), dropped, positions, tuple(dates_ms), tuple(actors))


def _positions(
    state: State, task_id: str, entries: tuple[Entry, ...]
) -> tuple[Position | None, ...]:
    """The position of each timeline entry's event; None if the event is no longer kept."""
    positions: list[Position | None] = []
    for entry_index, group in groupby(reversed(entries), key=attrgetter("index")):
        # Match from newest to oldest, because the oldest events of this log entry may already have
        # been dropped.
        events = reversed([*state.ring.of_entry(entry_index)])
        of_task = (event for event in events if event.task_id == task_id)
        positions += [_position(of_task, entry.kind) for entry in group]
    return tuple(reversed(positions))


def _position(events: Iterator[Event], kind: str) -> Position | None:
    """The position of the next event in *events* that has this *kind*."""
    return next((event.position for event in events if event.kind == kind), None)


def _submission(task: Task) -> Entry:
    """The first entry of the timeline, derived from the task's own fields."""
    created = task.created
    return Entry(created.index, created.term, created.cluster_ms, "submitted", first_status(task))


def first_status(task: Task) -> TaskStatus:
    """The status with which *task* was submitted."""
    if task.extras is not None and task.extras.depends_on:
        return TaskStatus.BLOCKED
    return TaskStatus.SCHEDULED if calendar.was_early(task) else TaskStatus.PENDING


class StatusView(NamedTuple):
    """The queue and the status of a task."""

    queue: str
    status: TaskStatus
    is_child: bool = False


@dataclass(frozen=True, slots=True)
class GetStatus(Query[StatusView | None]):
    """Like `GetTask`, for callers that need no data or result."""

    task_id: str
    skips_archive: bool = False  # If true, it never raises `BodiesMissing`.


@answers(GetStatus, scope=no_queue, hides=Hides.RESULT)
def get_status(state: State, query: GetStatus) -> StatusView | None:
    """The task's queue and status, if it exists."""
    task = state.task(query.task_id)
    if task is None and not query.skips_archive:
        task = lookups.read_task(state, query.task_id)
    return None if task is None else StatusView(task.spec.queue, task.status, task.spec.is_child)
