"""Decides when a run that takes too long counts as a failed attempt.

The clock alone never does, because the worker may be dead, or may never have got the lease.

At its deadline, a run becomes *overdue*. It keeps its lease, and its worker is told to stop the
handler. The timeout counts when the worker reports it, or when a heartbeat still names the lease
after the time that the worker has asked for (`Heartbeat.overrun_ms`). Until then, the run can end
like any other: with a result, or without an attempt if its worker is lost.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.base.values.new_task import replaceable_values
from quorate.base.values.rule_versions import (
    FAILURES_COUNTED_FROM,
    LONGER_TIMEOUTS_FROM,
    OVERDUE_FROM,
    OVERRUNS_FROM,
)
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import due_ms
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State, by_timeout
from quorate.cluster.state_machine.tasks import leases, outcomes, overruns, transitions
from quorate.cluster.state_machine.type_options.records import OptionsByType


def next_ms(state: State) -> int | None:
    """The cluster time of the next deadline of a run."""
    task = state.timeouts.first
    return None if task is None else due_ms(by_timeout(task))


def pass_deadline(state: State) -> bool:
    """Handle one deadline that has passed. Return False if there is none."""
    task = state.timeouts.first
    if task is None or due_ms(by_timeout(task)) > state.now.cluster_ms:
        return False
    state.last_task = task.id
    run = transitions.run_of(state, task)
    if state.machine_version < OVERDUE_FROM:
        count(state, task, run)
    else:
        make_overdue(state, task, run)
    return True


def lengthen(state: State, task: Task) -> None:
    """Give *task* its type's present timeout if that is longer, because it may be the fix."""
    spec, options = task.spec.plain, state.of(OptionsByType).get(task.spec.type)
    own_ms, type_ms = spec.policy.timeout_ms, None if options is None else options.timeout_ms
    if own_ms and type_ms and type_ms > own_ms and state.machine_version >= LONGER_TIMEOUTS_FROM:
        submitted = spec.submitted or replaceable_values(spec)  # A repetition is compared with it.
        policy = spec.policy._replace(timeout_ms=type_ms)
        quota.change_spec(state, task, spec._replace(policy=policy, submitted=submitted))


def make_overdue(state: State, task: Task, run: TaskRun) -> None:
    """Have the worker told that it must stop the handler."""
    state.timeouts.remove(task)
    run.timeout, run.is_overdue = None, True
    leases.mark_if_silent(state, state.tables.workers[run.worker_id or ""], run)
    state.emit_event("overdue", task, run.worker_id, run.attempts + 1)


def confirm(
    state: State, worker: Worker, named: Mapping[int, None], overrun_ms: int
) -> tuple[int, ...]:
    """Count the timeouts that a heartbeat confirms. Return the overdue leases that go on."""
    overdue = []
    for token in named:
        task_id = worker.leases.get(token)
        if task_id is None:
            continue
        task = state.tables.tasks[task_id]
        run = transitions.run_of(state, task)
        if not run.is_overdue:
            continue
        deadline_ms = leases.deadline_ms(run, task.spec.policy.timeout_ms or 0)
        if deadline_ms + overrun_ms > state.now.cluster_ms:
            overdue.append(token)
        else:
            count(state, task, run)
    return tuple(overdue)


def count(state: State, task: Task, run: TaskRun) -> None:
    """End the lease, and fail the attempt. The handler may still be running."""
    is_suspect = run.is_suspect
    if state.machine_version >= OVERRUNS_FROM:
        overruns.begin(state, task, run)
    worker = leases.take_back(state, task)
    if state.machine_version < OVERDUE_FROM:
        leases.mark_if_silent(state, worker, run)
    if state.machine_version >= FAILURES_COUNTED_FROM:
        worker.tasks_processed += 1
    outcomes.avoid_worker(state, run, worker.id)
    outcomes.cut_off(state, task, "timeout", worker.id)
    # A suspect that times out stays a suspect, because it may have frozen the worker.
    run.is_suspect = is_suspect
