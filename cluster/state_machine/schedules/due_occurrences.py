"""Submits a task each time a schedule is due, unless that occurrence is skipped or missed.

A task's id is derived from the schedule's name and the occurrence, so if an occurrence is processed
twice, there is still only one task.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from types import MappingProxyType

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import (
    BACKLOG_FROM,
    DIAGNOSES_FROM,
    SCHEDULES_FROM,
    TYPE_QUEUES_FROM,
    WAITING_RUNS_FROM,
)
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import due_ms
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules
from quorate.cluster.state_machine.schedules.records import (
    CatchUp,
    Overlap,
    Schedule,
    Schedules,
    by_timer,
    task_id_of,
)
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import counting, lapses
from quorate.cluster.state_machine.submitting import submissions
from quorate.cluster.state_machine.tasks import cancel_requests
from quorate.cluster.state_machine.tasks.commands import Cancel, SubmittedTask
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.steps import paused_runs

# An occurrence still counts as on time if it is handled up to this much too late. Otherwise a
# leader election could make a schedule miss an occurrence.
ON_TIME_MS = 10_000
FULL_PAUSE_MS = 5_000  # The time until the next try when the memory quota or the queue is full.
# For each `catch_up` setting, the maximum number of missed occurrences that are made up after an
# outage or a pause.
CAUGHT_UP_MAX: Mapping[CatchUp, int] = MappingProxyType(
    {CatchUp.NONE: 0, CatchUp.LATEST: 1, CatchUp.ALL: 100}
)
# Handling an occurrence is slow, so it costs this many units of a log entry's work budget.
UNITS = 8
OVERLAPPED = "an earlier task has not ended"  # The usual reason for `schedule_skipped`.
BACKLOG_FULL = f"{CAUGHT_UP_MAX[CatchUp.ALL]} earlier runs are waiting"


@handles(
    PlanSchedules,
    code=31,
    since=SCHEDULES_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=PlanSchedules.described,
)
def plan(state: State, command: PlanSchedules) -> Noted:
    """Store the occurrences that the leader computed, except for schedules that changed since."""
    if state.of(Maintenance).mode is not None:  # The leader proposed it before the mode began.
        return Noted(is_news=False)
    has_changed = False
    for new in command.plans:
        schedule = state.of(Schedules).by_key.get(new.name)
        if schedule is None or (schedule.number, schedule.after_ms) != (new.number, new.after_ms):
            continue
        _set_occurrences(state, schedule, new)
        has_changed = True
    return Noted(has_changed)


def _set_occurrences(state: State, schedule: Schedule, new: Plan) -> None:
    if new.missed:
        _miss(state, schedule, new.missed)
        schedule.after_ms = new.missed_until_ms
    schedule.occurrences = new.occurrences
    schedule.is_last_known = new.is_last_known
    schedule.is_behind = False
    miss_paused(state, schedule)
    state.of(Schedules).refresh(schedule)


def miss_paused(state: State, schedule: Schedule) -> None:
    """Count the known occurrences up to the end of the last pause as missed."""
    if schedule.paused_until_ms and (
        count := bisect_right(schedule.occurrences, schedule.paused_until_ms)
    ):
        _miss(state, schedule, count)
        _drop_occurrences(schedule, count)


def take_due(state: State) -> bool:
    """Process the earliest due schedule once. Return False if no schedule is due."""
    schedule = state.of(Schedules).timers.first
    if schedule is None:
        return False
    now_ms = calendar.date_ms(state, state.now.wall_ms)
    if due_ms(by_timer(schedule)) > now_ms:
        return False
    state.last_schedule = schedule.name
    state.units_left = max(state.units_left - UNITS + 1, 1)  # The caller subtracts one more unit.
    had_only_paused_runs = schedule.has_only_paused_runs
    paused_runs.review(state, schedule.name)
    postponed_ms = schedule.postponed_ms
    if had_only_paused_runs and not schedule.has_only_paused_runs:
        pass  # A run was resumed. The timer may have been that of a postponed occurrence.
    elif postponed_ms is None or state.of(Schedules).is_busy(schedule):
        _take_next(state, schedule, now_ms)  # No postponed occurrence can run now.
    elif _skip_if_refused(state, schedule) or _submit(state, schedule, postponed_ms, now_ms):
        if postponed_ms == schedule.queued_ms:  # It is handled, so drop it from where it waited.
            schedule.queued_ms = None
        else:
            schedule.backlog = schedule.backlog[1:]
    paused_runs.review(state, schedule.name)
    state.last_schedule = ""
    return True


def next_ms(state: State) -> int | None:
    """The wall time at which the next schedule is due."""
    schedule = state.of(Schedules).timers.first
    return None if schedule is None else due_ms(by_timer(schedule)) - state.calendar_offset_ms


def drop_backlog(state: State, schedule: Schedule, *, keep: int = 0) -> None:
    """Count the occurrences in the backlog as missed, except for the *keep* most recent ones."""
    count = len(schedule.backlog) - keep
    if count > 0:
        schedule.backlog = schedule.backlog[count:]
        _miss(state, schedule, count)


def _take_next(state: State, schedule: Schedule, now_ms: int) -> None:
    """Drop the occurrences that are too late to run, or else handle the next occurrence."""
    occurrences = schedule.occurrences
    # `late` and `overdue` count occurrences from the front of the list.
    late = bisect_left(occurrences, now_ms - ON_TIME_MS - schedule.definition.jitter_ms)
    has_backlog = _has_backlog(state, schedule)
    # Occurrences that are due together would skip each other, even if they are not late yet.
    overdue = bisect_right(occurrences, now_ms) if has_backlog else late
    if overdue == len(occurrences) and not schedule.is_last_known:
        # All known occurrences are overdue. Wait for the leader to compute the following ones,
        # because they may be overdue too.
        schedule.is_behind = True
        return
    missed = late - _late_runs(schedule, late, now_ms)
    if missed > 0:
        _miss(state, schedule, missed)
        _drop_occurrences(schedule, missed)
    elif has_backlog and (late or overdue > 1):  # Postpone them, to run one after the other.
        schedule.backlog += occurrences[:overdue]
        _drop_occurrences(schedule, overdue)
        drop_backlog(state, schedule, keep=max(overdue, CAUGHT_UP_MAX[CatchUp.ALL]))
    elif _take(state, schedule, occurrences[0], now_ms):
        _drop_occurrences(schedule, 1)


def _has_backlog(state: State, schedule: Schedule) -> bool:
    """Whether missed occurrences run one after the other, instead of being subject to `overlap`."""
    definition = schedule.definition
    is_serial = definition.catch_up is CatchUp.ALL and definition.overlap is not Overlap.ALLOW
    return is_serial and state.machine_version >= BACKLOG_FROM


def _late_runs(schedule: Schedule, late: int, now_ms: int) -> int:
    """How many of the first *late* occurrences should still run, according to `catch_up`."""
    catch_up = schedule.definition.catch_up
    if catch_up is CatchUp.LATEST and bisect_right(schedule.occurrences, now_ms) > late:
        return 0  # The most recent due occurrence is on time, so the late ones are dropped.
    return min(late, CAUGHT_UP_MAX[catch_up])


def _take(state: State, schedule: Schedule, occurrence_ms: int, now_ms: int) -> bool:
    """Submit the task for an occurrence, or apply the schedule's `overlap` policy.

    Returns False if the queue or the memory quota is full.
    """
    overlap = schedule.definition.overlap
    if _skip_if_refused(state, schedule):  # First, so that no task is cancelled in vain.
        return True
    if overlap is Overlap.ALLOW or not state.of(Schedules).is_busy(schedule):
        return _submit(state, schedule, occurrence_ms, now_ms)
    if _has_backlog(state, schedule) and state.machine_version >= WAITING_RUNS_FROM:
        _join_backlog(state, schedule, occurrence_ms)
        return True
    # Only one occurrence can wait. If one does, QUEUE skips the new one and REPLACE the old one.
    if overlap is Overlap.SKIP or schedule.queued_ms is not None:
        _skip(state, schedule, OVERLAPPED)
    if overlap is Overlap.REPLACE:
        _cancel_open(state, schedule)
    if overlap is Overlap.REPLACE or (overlap is Overlap.QUEUE and schedule.queued_ms is None):
        schedule.queued_ms = occurrence_ms  # Submit the task once the earlier task has ended.
    return True


def has_full_backlog(schedule: Schedule) -> bool:
    """Whether no further occurrence can wait."""
    return len(schedule.backlog) >= CAUGHT_UP_MAX[CatchUp.ALL]


def _join_backlog(state: State, schedule: Schedule, occurrence_ms: int) -> None:
    if has_full_backlog(schedule):
        _skip(state, schedule, BACKLOG_FULL)
    else:
        schedule.backlog += (occurrence_ms,)
    if schedule.definition.overlap is Overlap.REPLACE:
        _cancel_open(state, schedule)


def _skip_if_refused(state: State, schedule: Schedule) -> bool:
    refused = state.of(Maintenance).refuse_type(schedule.definition.spec.type)
    if refused is not None:
        _skip(state, schedule, refused.detail)
    return refused is not None


def _skip(state: State, schedule: Schedule, why: str) -> None:
    schedule.skipped += 1
    if state.machine_version >= DIAGNOSES_FROM:
        schedule.skipped_in_row += 1
    state.of(Schedules).skipped_ever += 1
    _count_lapses(state, lapses.SKIPPED, schedule, 1)
    emit_event(state, "schedule_skipped", schedule, why)


def _cancel_open(state: State, schedule: Schedule) -> None:
    """Cancel the schedule's unfinished tasks, the oldest first."""
    tasks = state.tables.tasks
    open_ids = state.of(Schedules).open_tasks.get(schedule.name, ())
    for task_id in sorted(open_ids, key=lambda task_id: tasks[task_id].number):
        if not paused_runs.is_stalled(tasks[task_id]):
            cancel_requests.cancel(state, Cancel(task_id))


def _submit(state: State, schedule: Schedule, occurrence_ms: int, now_ms: int) -> bool:
    """Submit the task for an occurrence, unless that task already exists.

    Returns False if the queue or the memory quota is full.
    """
    task_id = task_id_of(schedule.name, occurrence_ms)
    # A timer cannot read the archive. So a date that has passed before gets no task if the index
    # says that the archive may have one.
    passed = [schedule.last_ms or 0, *[jump.date_ms for jump in calendar.set_backs(state)]]
    if occurrence_ms <= max(passed) and lookups.is_undecided(state, task_id):
        return True
    reply = submit(state, schedule, occurrence_ms, task_id)
    if isinstance(reply, Refused) and reply.refusal in (Refusal.CLUSTER_FULL, Refusal.QUEUE_FULL):
        schedule.held_until_ms = now_ms + FULL_PAUSE_MS
        return False
    return True


def submit(
    state: State, schedule: Schedule, occurrence_ms: int, task_id: str
) -> SubmittedTask | Refused:
    """Submit a task of *schedule* with this id."""
    definition = schedule.definition
    payload, spec, extras = definition.payload, definition.spec, definition.extras
    new = NewTask(task_id, payload, spec, run_at_ms=occurrence_ms, extras=extras)
    reply = submissions.submit_internal(state, new)
    if isinstance(reply, Refused):
        return reply
    submitted = reply.tasks[0]
    if not submitted.is_duplicate:
        schedule.last_ms = occurrence_ms
        schedule.last_task_id = task_id
        schedule.submitted += 1
        schedule.skipped_in_row = 0
        state.of(Schedules).submitted_ever += 1
    return submitted


def _drop_occurrences(schedule: Schedule, count: int) -> None:
    schedule.after_ms = schedule.occurrences[count - 1]
    schedule.occurrences = schedule.occurrences[count:]


def _miss(state: State, schedule: Schedule, count: int) -> None:
    schedule.missed += count
    state.of(Schedules).missed_ever += count
    _count_lapses(state, lapses.MISSED, schedule, count)
    occurrences = "1 moment" if count == 1 else f"{count} moments"
    emit_event(
        state, "schedule_missed", schedule, f"{occurrences} passed during an outage or a pause"
    )


def _count_lapses(state: State, kind: str, schedule: Schedule, count: int) -> None:
    spec = schedule.definition.spec
    queue = state.of(OptionsByType).queue_of(spec)
    counting.lapsed(state, lapses.Group(kind, queue, spec.type, schedule.name), count)


def emit_event(state: State, kind: str, schedule: Schedule, why: str | None = None) -> None:
    """Add an event about *schedule*. Its queue decides which tokens may read the event."""
    task_spec = schedule.definition.spec
    is_resolved = state.machine_version >= TYPE_QUEUES_FROM
    queue = state.of(OptionsByType).queue_of(task_spec) if is_resolved else task_spec.queue
    state.emit_cluster_event(kind, schedule=schedule.name, queue=queue, detail=why)
