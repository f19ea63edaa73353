"""Planted bugs in schedules.

In identifiers, `moment` means a due time: a time at which a schedule must submit a task.
"""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.replication import schedule_planner
from quorate.cluster.replication.schedule_planner import SchedulePlanner
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.schedules import changes, due_occurrences, records
from quorate.cluster.state_machine.schedules.records import CatchUp, Schedule
from quorate.cluster.state_machine.state import State
from tests.workloads.schedules.invariants import RUNS_WAIT
from tests.workloads.skipped_sections import skip_sections

PROFILE = "scheduled"


@planted(
    "moments-repeated", removes="a schedule submits one task for each due time", profile=PROFILE
)
def _moments_repeated(stack: ExitStack) -> None:
    """Make the leader plan each due time twice.

    The two tasks get different ids, so the second one is not rejected as a duplicate.
    """

    def make(original: Any) -> Any:
        return lambda timing, *, after_ms: original(timing, after_ms=after_ms - 1)

    def submit(state: State, schedule: Schedule, moment_ms: int, _now_ms: int) -> bool:
        task_id = records.task_id_of(schedule.name, state.newest_number)
        return not isinstance(due_occurrences.submit(state, schedule, moment_ms, task_id), Refused)

    replace(stack, schedule_planner, "moments", make)
    replace(stack, due_occurrences, "_submit", lambda _original: submit)


@planted("moments-run-early", removes="no scheduled task runs before it is due", profile=PROFILE)
def _moments_run_early(stack: ExitStack) -> None:
    replace(stack, records, "_start_ms", lambda original: lambda schedule: original(schedule) - 20)


@planted(
    "late-moments-run",
    removes="overdue tasks run only if the `catch_up` option allows it",
    profile=PROFILE,
)
def _late_moments_run(stack: ExitStack) -> None:
    wrap(stack, due_occurrences, "_late_runs", lambda _original, _schedule, late, _now_ms: late)
    # The leader's planner would still drop most overdue tasks, so raise its catch-up limit too.
    everything = dict.fromkeys(CatchUp, due_occurrences.CAUGHT_UP_MAX[CatchUp.ALL])
    replace(stack, schedule_planner, "CAUGHT_UP_MAX", lambda _original: everything)


@planted(
    "schedules-overlap",
    removes="a schedule's tasks overlap only if its `overlap` option allows it",
    profile=PROFILE,
)
def _schedules_overlap(stack: ExitStack) -> None:
    replace(stack, due_occurrences, "_take", lambda _original: due_occurrences._submit)


@planted(
    "missed-moments-skipped", removes="missed due times do not skip each other", profile=PROFILE
)
def _missed_moments_skipped(stack: ExitStack) -> None:
    replace(stack, due_occurrences, "_has_backlog", constant(False))


@planted("waiting-runs-skipped", removes=RUNS_WAIT, profile=PROFILE)
def _waiting_runs_skipped(stack: ExitStack) -> None:
    replace(stack, due_occurrences, "WAITING_RUNS_FROM", lambda _original: NEWEST_VERSION + 1)


@planted(
    "overruns-overlap",
    removes="a schedule counts a run that has timed out as unfinished",
    profile=PROFILE,
)
def _overruns_overlap(stack: ExitStack) -> None:
    replace(stack, records.Schedules, "count_overrun", constant(None))


@planted("schedules-unplanned", removes="the leader computes the next due times", profile=PROFILE)
def _schedules_unplanned(stack: ExitStack) -> None:
    replace(stack, SchedulePlanner, "poll", constant(None))


@planted("schedules-lost-in-snapshots", removes="a snapshot holds the schedules", profile=PROFILE)
def _schedules_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "schedules")


@planted("failed-runs-repeated", removes="a run by hand resumes a failed last run", profile=PROFILE)
def _failed_runs_repeated(stack: ExitStack) -> None:
    replace(stack, changes, "_resume", constant(None))
