"""Counts what happens to tasks, in the tables of `statistics/records.py`."""

from __future__ import annotations

from quorate.base.values.rule_versions import (
    DIAGNOSES_FROM,
    REFUSED_STARTS_FROM,
    SYMPTOMS_FROM,
)
from quorate.cluster.state_machine.model import ARRIVALS_PER_MS, arrival_of
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, TaskRun, is_dead_letter
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import repeats
from quorate.cluster.state_machine.statistics.lapses import Group, Lapses
from quorate.cluster.state_machine.statistics.records import Statistics
from quorate.cluster.state_machine.statistics.refused_starts import RefusedStarts


def submitted(state: State, spec: SharedSpec, count: int) -> None:
    """Count new tasks."""
    if _is_counted(state):
        state.of(Statistics).queues.row((spec.queue, "", "")).submitted += count


def attempt_ended(state: State, task: Task, run: TaskRun, *, has_failed: bool) -> None:
    """Count an attempt, with the wait before it. Call this before the task's status changes."""
    spec, statistics, now = task.spec, state.of(Statistics), state.now
    if not _is_counted(state):
        return
    leased_ms = run.leased_at_ms
    assert leased_ms is not None, "an attempt must have a lease start time"
    waited_ms = max(0, leased_ms - arrival_of(task.sort_key, spec.priority) // ARRIVALS_PER_MS)
    statistics.queues.row((spec.queue, "", "")).count_attempt(has_failed=has_failed)
    row = statistics.types.row((spec.queue, spec.type, run.code_version or ""))
    row.count_attempt(has_failed=has_failed)
    row.time_attempt(now.wall_ms, waited_ms, now.cluster_ms - leased_ms)
    may_have_repeated = run.deliveries > 1 or run.steps is not None
    if may_have_repeated and not has_failed and state.machine_version >= DIAGNOSES_FROM:
        repeated_ms = repeats.longest_ms(task, run, now.wall_ms, now.cluster_ms)
        row.repeated_ms = max(row.repeated_ms, repeated_ms)
    if spec.tenant is not None:
        row = statistics.tenants.row((spec.queue, spec.tenant, ""))
        row.count_attempt(has_failed=has_failed)
        row.time_attempt(now.wall_ms, waited_ms, now.cluster_ms - leased_ms)


def start_refused(state: State, task: Task, run: TaskRun) -> None:
    """Count a run whose data or saved steps did not fit the worker's code. It is no attempt."""
    spec, statistics, now_ms = task.spec, state.of(Statistics), state.now.wall_ms
    if state.machine_version < REFUSED_STARTS_FROM or not _is_counted(state):
        return
    version = run.code_version or ""
    state.of(RefusedStarts).add(spec.type, version, now_ms)
    statistics.types.row((spec.queue, spec.type, version)).count_refusal(now_ms)
    if spec.tenant is not None:
        statistics.tenants.row((spec.queue, spec.tenant, "")).count_refusal(now_ms)


def failed(state: State, task: Task, run: TaskRun) -> None:
    """Count a new dead letter, which may have had no failed attempt.

    A child's failure is left to its parent, which either handles it or fails too.
    """
    spec, statistics = task.spec, state.of(Statistics)
    if not (is_dead_letter(task) and _is_counted(state)):
        return
    statistics.queues.row((spec.queue, "", "")).failed += 1
    statistics.types.row((spec.queue, spec.type, run.code_version or "")).failed += 1
    if spec.tenant is not None:
        statistics.tenants.row((spec.queue, spec.tenant, "")).failed += 1


def lapsed(state: State, group: Group, count: int) -> None:
    """Count tasks that have expired, or occurrences that got no task."""
    if state.machine_version >= SYMPTOMS_FROM:
        state.of(Lapses).add(group, count, state.now.wall_ms)


def _is_counted(state: State) -> bool:
    return state.of(Statistics).due_ms > 0
