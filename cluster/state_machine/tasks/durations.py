"""Counts how long tasks wait and run. `records/durations.py` holds the counts."""

from __future__ import annotations

from quorate.base.values.rule_versions import DURATIONS_FROM
from quorate.cluster.state_machine.model import ARRIVALS_PER_MS, arrival_of
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import counting


def add_wait(state: State, task: Task, run: TaskRun) -> None:
    """Count how long a task has waited before a worker got it.

    If a worker has returned the task, the task kept its original arrival time. Its wait is then not
    counted a second time.
    """
    if state.machine_version < DURATIONS_FROM:
        return
    spec = task.spec
    since_ms = arrival_of(task.sort_key, spec.priority) // ARRIVALS_PER_MS
    if run.leased_at_ms is None or since_ms > run.leased_at_ms:
        durations = spec.tables.durations.of(spec.type)
        durations.waited.add(max(0, state.now.cluster_ms - since_ms))


def add_run(state: State, task: Task, run: TaskRun, *, has_failed: bool) -> None:
    """Count an attempt that has ended."""
    if state.machine_version < DURATIONS_FROM:
        return
    assert run.leased_at_ms is not None, "an attempt must have a lease start time"
    durations = state.tables.durations.of(task.spec.type)
    durations.ran.add(state.now.cluster_ms - run.leased_at_ms)
    if has_failed:
        durations.failed_ever += 1
    counting.attempt_ended(state, task, run, has_failed=has_failed)
