"""Revokes the leases that a heartbeat leaves out, and ends a task whose leases are always dropped.

A dropped lease costs no attempt, because it may never have reached its worker. But a worker may
also have run the task, and dropped the token after its report was refused. That would repeat the
task for ever, so the task fails or pauses after `DROPS_MAX` such leases in a row.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.base.values.rule_versions import DROPPED_LEASES_FROM, OVERDUE_FROM
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, ends_cancelled
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions
from quorate.cluster.state_machine.workflows.steps import pausing

DROPS_MAX: Final = 10
# A worker notices only stalls of a second or more, after which it starts no lease that has waited.
# A lease can sit unread through two shorter ones, so it must not be revoked before this.
DELIVERY_MS: Final = 3_000
_ERROR: Final = (
    f"workers dropped {DROPS_MAX} leases of this task in a row without reporting an outcome: look"
    " in the worker's log for a refused report, or for lost responses to its requests for tasks"
)


def revoke(state: State, worker: Worker, reported: Mapping[int, None], *, was_silent: bool) -> None:
    """End the leases of *worker* whose tokens are not in *reported*, unless they are too recent."""
    tasks = state.tables.tasks
    omitted = [(token, tasks[id_]) for token, id_ in worker.leases.items() if token not in reported]
    if not omitted:
        return
    # A worker that is stalled or stopping takes no leases, whatever their tasks are.
    is_stalled = was_silent or worker.blocked_slots >= worker.slots
    is_working = worker.status is WorkerStatus.ACTIVE and not is_stalled
    counts_drops = is_working and state.machine_version >= DROPPED_LEASES_FROM
    counted = leases.running(state, worker) if counts_drops else {}  # Not the prefetched ones.
    for token, task in omitted:
        _revoke(state, task, counts=token in counted)


def _revoke(state: State, task: Task, *, counts: bool) -> None:
    """End the lease unless it is too recent. With *counts*, that counts towards `DROPS_MAX`."""
    run = transitions.run_of(state, task)
    assert run.leased_at_ms is not None, "a running task must have a lease start time"
    drops = _drops_before(run) if counts else 0
    # A recent lease may still be on its way. After a drop it gets more time, because a worker that
    # stalls again and again sends each heartbeat before it reads the lease that has been waiting.
    grace_ms = state.lease_ms if drops else state.heartbeat_ms
    if state.machine_version >= OVERDUE_FROM:
        grace_ms = max(grace_ms, DELIVERY_MS)
    if run.leased_at_ms + grace_ms > state.now.cluster_ms:
        return
    if drops + 1 == DROPS_MAX and not ends_cancelled(task, run):
        worker = leases.take_back(state, task)
        if task.spec.plain.pauses:
            pausing.pause_child(state, task, _ERROR, worker.id)
        else:
            transitions.finish(state, task, TaskStatus.FAILED, worker_id=worker.id, error=_ERROR)
        return
    run.drops = (drops + 1, run.deliveries) if counts else None
    leases.give_back(state, task, why="not delivered")


def _drops_before(run: TaskRun) -> int:
    """How many leases in a row were dropped directly before the current one."""
    if run.drops is None:
        return 0
    count, last_delivery = run.drops
    return count if last_delivery + 1 == run.deliveries else 0
