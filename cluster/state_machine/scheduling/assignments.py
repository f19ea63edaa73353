"""Chooses the worker for the task that the scheduler has picked, and leases the task to it."""

from __future__ import annotations

from quorate.base.values.rule_versions import HALVING_FROM
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup, by_load
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import batches, isolation, stepping_aside
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts, leases, transitions


def assign(state: State, task: Task, sub_queue: SubQueue, worker: Worker) -> bool:
    """Lease *task*, unless it has expired or steps aside. *worker* is the `least_loaded` one.

    Either costs one unit of the log entry's work budget. Returns False if none is left.
    """
    if is_expired(state, task):
        if not state.units_left:
            return False
        state.units_left -= 1
        transitions.expire(state, task)
        return True
    run = task.run
    # Avoid the workers that could not start the task, or on which it failed, if another is free.
    if run is not None and run.unstarted_by:
        worker = (
            _least_loaded_other(isolation.groups_of(sub_queue), run.unstarted_by)
            # During a deployment, a worker that is held back may have the only code that fits.
            or _least_loaded_other(_held_back(sub_queue), run.unstarted_by)
            or worker
        )
    if run is not None and worker.number in run.failed_on:
        excluded = run.unstarted_by + run.failed_on
        worker = _least_loaded_other(isolation.groups_of(sub_queue), excluded) or worker
    tail = None if run is None else last_attempts.shunned(state, task)
    if tail is not None and not last_attempts.may_take(worker, task, tail):
        other = min(last_attempts.free_workers(state, task, tail), key=by_load, default=None)
        if other is None:
            return stepping_aside.step_aside(state, task, tail)
        worker = other
    suspect = suspect_before(state, task, worker)
    if suspect is not None:
        isolation.grant(state, suspect, worker)
    elif worker.batching and task.spec.type in worker.batching:
        return batches.serve(state, task, worker, worker.batching[task.spec.type])
    else:
        leases.grant(state, task, worker)
    return True


def may_begin_batch(task: Task, worker: Worker) -> bool:
    """Whether `assign` may lease other tasks with *task*. It may also choose another worker."""
    run = task.run
    if task.spec.type in worker.batching or run is None:
        return task.spec.type in worker.batching
    is_avoided = bool(run.unstarted_by) or worker.number in run.failed_on
    return is_avoided or last_attempts.sole_tail(task) is not None


def is_expired(state: State, task: Task) -> bool:
    """Whether a pending task must not start any more."""
    return task.expires_at_ms is not None and transitions.is_expired(state, task)


def suspect_before(state: State, task: Task, worker: Worker) -> Task | None:
    """The suspect (a task that may have crashed a worker) that goes before *task*, if any."""
    if not state.ready.suspects or state.machine_version < HALVING_FROM:
        return None
    return isolation.earlier_suspect(state, task, worker)


def least_loaded(sub_queue: SubQueue) -> Worker | None:
    """The least loaded worker that can take the next task."""
    best: Worker | None = None
    for pool in sub_queue.partition.pools.values():
        worker = pool.least_loaded() if pool.takes(sub_queue.type) else None
        if worker is not None and (best is None or by_load(worker) < by_load(best)):
            best = worker
    return best


def _held_back(sub_queue: SubQueue) -> list[WorkerGroup]:
    """The groups that would take these tasks, if they were not held back."""
    pools = [pool for pool in sub_queue.partition.pools.values() if sub_queue.type in pool.barred]
    return [group for pool in pools if not pool.node.is_suspended for group in pool.groups]


def _least_loaded_other(groups: list[WorkerGroup], excluded: tuple[int, ...]) -> Worker | None:
    """The least loaded worker of these groups whose number is not in *excluded*."""
    firsts = [_first_other(group, excluded) for group in groups]
    return min([worker for worker in firsts if worker is not None], key=by_load, default=None)


def _first_other(group: WorkerGroup, excluded: tuple[int, ...]) -> Worker | None:
    """The least loaded worker of a group whose number is not in *excluded*."""
    for worker in group.available:
        if worker.number not in excluded:
            return worker
    return None
