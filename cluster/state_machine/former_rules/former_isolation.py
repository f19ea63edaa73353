"""How version 3 of the state machine treats the tasks of a lost worker.

These rules are released and must not change. `tasks/suspects.py` and `isolation.py` replace them
from version 4.

Every task of a lost worker becomes a suspect, and runs *alone*, on a worker that has no other task.
A crash is counted against a task only if the worker had no other task.

If all workers are busy, one is *reserved*. It gets no new tasks until its current ones have ended,
and then runs the suspect. At most half of the suitable workers run suspects at the same time,
although one worker is always allowed to. After running a suspect, a worker gets ordinary tasks
before it gets the next suspect.
"""

from __future__ import annotations

from heapq import heapify, heappop, heappush

from quorate.cluster.state_machine.model import DELIVERIES_KILLED_MAX, PENDING, TaskStatus
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling.isolation import (
    by_last_lease,
    by_leases,
    groups_of,
    is_admitted,
    is_blocked,
    reserved_in,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions

# At most this many workers may run suspects at once, because each of these workers must be checked
# again for every log entry.
WORKERS_MAX = 100


def charge(state: State, worker: Worker) -> None:
    """Blame a task for the loss of its worker, if the worker had no other task."""
    if len(worker.leases) != 1:
        return
    (task_id,) = worker.leases.values()
    run = transitions.run_of(state, state.tables.tasks[task_id])
    # If the task was not a suspect yet, restart the count. Its old value may come from before state
    # machine version 3, when `killed` also counted workers that had other tasks.
    run.killed = run.killed + 1 if run.is_suspect else 1
    run.is_suspect = True


def lose_delivery(state: State, task: Task, run: TaskRun) -> None:
    """End a lost worker's lease. The task is retried in isolation or becomes a dead letter.

    The token stays valid until the task is leased again.
    """
    if not run.is_suspect:
        run.is_suspect = True
        run.killed = 0
    if run.killed < DELIVERIES_KILLED_MAX or run.cancel_requested:
        token = run.lease_token
        # A task that was blamed for a crash is queued behind the other suspects, which are less
        # likely to crash a worker.
        sort_key = transitions.next_sort_key(state, task.spec.priority) if run.killed else None
        leases.give_back(state, task, why="worker lost", sort_key=sort_key)
        if task.status is PENDING:
            run.late_token = token
            transitions.set_error(state, run, _why_it_waits(run.killed))
        return
    worker = leases.take_back(state, task)
    error = f"the worker was lost {run.killed} times while it ran only this task"
    transitions.finish(state, task, TaskStatus.FAILED, worker_id=worker.id, error=error)
    run.is_suspect = True  # If a user retries the dead letter, it runs alone from the start.


def isolate(state: State) -> None:
    """Lease suspects to free workers, and reserve workers for the suspects that still wait."""
    sub_queues = [
        sub_queue for sub_queue in state.ready.suspects if not sub_queue.partition.is_paused
    ]
    sort_keys = [(_first_sort_key(sub_queue), at) for at, sub_queue in enumerate(sub_queues)]
    heapify(sort_keys)
    # The worker groups that had no free worker. This pass does not try them again.
    stuck: list[list[WorkerGroup]] = []
    # For each suspect that is blocked by a concurrency or rate limit, the worker groups that could
    # run it.
    limited: list[list[WorkerGroup]] = []
    while sort_keys:
        _, at = heappop(sort_keys)
        groups = groups_of(sub_queues[at])
        if groups in stuck:
            continue
        if not is_admitted(state, sub_queues[at]):
            limited.append(groups)
        elif not _serve(state, sub_queues[at], groups):
            stuck.append(groups)
        elif sub_queues[at].tasks.first is not None:
            heappush(sort_keys, (_first_sort_key(sub_queues[at]), at))
    awaiting = [groups for groups in stuck + limited if _may_run_another(state, groups)]
    _release_others(state, awaiting)


def free_worker(state: State, groups: list[WorkerGroup]) -> Worker | None:
    """Choose an idle worker to run the next suspect task.

    Reserved workers go first, then those that have gone longest without a new task. Returns None if
    no worker is free, or if the maximum number of workers are already running suspects.
    """
    if not _may_run_another(state, groups):
        return None
    free = [
        worker for worker in reserved_in(state, groups) if worker.free_slots and not worker.leases
    ]
    free = [worker for worker in free if not worker.is_silent]
    if not free:
        firsts = [group.available.first for group in groups]
        free = [worker for worker in firsts if worker is not None and not worker.leases]
    return min(free, key=by_last_lease, default=None)


def _serve(state: State, sub_queue: SubQueue, groups: list[WorkerGroup]) -> bool:
    """Lease the sub-queue's first suspect; False if it must wait for a free worker."""
    worker = free_worker(state, groups)
    if worker is None:
        _reserve_one(state, groups)
        return False
    task = sub_queue.tasks.first
    assert task is not None, "a sub-queue must have a task"
    state.groups.reserve(worker)
    leases.grant(state, task, worker)
    return True


def _reserve_one(state: State, groups: list[WorkerGroup]) -> None:
    """Reserve the worker with the fewest leases.

    Does nothing if the maximum number of workers are already running suspects, or while another
    reserved worker is still finishing its tasks.
    """
    if not _may_run_another(state, groups):
        return
    reserved = [worker for worker in reserved_in(state, groups) if not is_blocked(worker)]
    if any(worker.leases and not _runs_suspect(state, worker) for worker in reserved):
        return
    busy = [
        worker
        for group in groups
        for worker in group.members.values()
        if worker.leases and not (worker.is_reserved or worker.is_silent or is_blocked(worker))
    ]
    if busy:
        state.groups.reserve(min(busy, key=by_leases))


def _release_others(state: State, awaiting: list[list[WorkerGroup]]) -> None:
    """Release the reserved workers that no suspect task needs any more.

    *awaiting* lists the worker groups that could run the suspects that are still waiting.
    """
    reserved = state.groups.reserved
    for number in sorted(reserved):
        group = state.groups.of_worker[number]
        is_awaited = any(group in groups for groups in awaiting)
        if not is_awaited and not _runs_suspect(state, reserved[number]):
            state.groups.release(reserved[number])


def _may_run_another(state: State, groups: list[WorkerGroup]) -> bool:
    """Whether one more worker of these groups may run a suspect."""
    running = sum(_runs_suspect(state, worker) for worker in reserved_in(state, groups))
    worker_count = sum(len(group.members) for group in groups)
    return running < min(max(1, worker_count // 2), WORKERS_MAX)


def _runs_suspect(state: State, worker: Worker) -> bool:
    """Whether a reserved worker is running its suspect."""
    task_id = next(iter(worker.leases.values()), None)
    if task_id is None:
        return False
    run = state.tables.tasks[task_id].run
    return run is not None and run.is_suspect


def _first_sort_key(sub_queue: SubQueue) -> int:
    first = sub_queue.tasks.first
    assert first is not None, "a sub-queue must have a task"
    return first.sort_key


def _why_it_waits(killed: int) -> str:
    if not killed:
        return "the worker was lost while it ran this task and others: the task runs alone next"
    times = "once" if killed == 1 else f"{killed} times"
    return f"the worker was lost {times} while it ran only this task: the task runs alone again"
