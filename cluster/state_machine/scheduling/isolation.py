"""Leases suspects (tasks that may have crashed a worker) to workers, from version 4.

It blames no task: `tasks/suspects.py` does.

A suspect runs beside ordinary tasks, and competes with them for slots in the usual order. It needs
a worker on which its own `TaskRun.suspects_max`, and that of each suspect there, allow one more.

A task that was the only suspect on a lost worker is *on trial*, and its `suspects_max` is 0. It
needs a worker without suspects. That worker is *reserved*: it gets no other tasks for
`RESERVED_MS`. If no worker is idle, a busy one is reserved, and the trial begins when its tasks
have ended, or beside them after `DRAIN_MS`. Of the workers that can run a task, only one is
reserved at a time. When a reservation ends, ordinary tasks get the worker's slots first.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.model import ARRIVALS_PER_MS, arrival_of
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup, by_load
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions

RESERVED_MS = 60_000
DRAIN_MS: Final = 30_000
# A task with limits needs free units and a reserved worker at the same moment, which a busy cluster
# may never offer. After this wait, its trial begins beside other tasks.
LIMITED_WAIT_MS: Final = 300_000


def isolate(state: State) -> None:
    """Lease suspects to workers with free slots, and reserve workers for the trials that wait.

    Each lease costs one unit of the log entry's work budget.
    """
    _serve(state)
    while state.units_left and _release_others(state):
        _serve(state)
    if not state.units_left:
        # Unfinished work in `fresh` makes the leader propose another entry.
        state.groups.mark_groups(state.groups.by_profile.values())


def earlier_suspect(state: State, task: Task, worker: Worker) -> Task | None:
    """A suspect that has waited longer than *task*, and that *worker* may take in its place."""
    group = state.groups.of_worker[worker.number]
    candidates = []
    for partition in group.partitions:
        for sub_queue in partition.suspects.values():
            first, _ = _first(sub_queue)
            is_due = first.sort_key < task.sort_key and not transitions.is_expired(state, first)
            is_open = is_due and not partition.is_paused and group.takes(sub_queue)
            if is_open and is_admitted(state, sub_queue) and _may_join(state, sub_queue, worker):
                candidates.append(sub_queue)
    return min(candidates, key=_by_suspicion).tasks.first if candidates else None


def grant(state: State, task: Task, worker: Worker) -> None:
    """Lease a suspect. If it is on trial, reserve the worker for it."""
    if not transitions.run_of(state, task).suspects_max and not worker.is_reserved:
        _reserve(state, worker)
    leases.grant(state, task, worker)


def free_worker(state: State, sub_queue: SubQueue) -> Worker | None:
    """The worker that can take the sub-queue's first suspect now, if there is one."""
    groups = groups_of(sub_queue)
    _, run = _first(sub_queue)
    if not run.suspects_max:  # The task is on trial.
        if _is_trial_running(state, groups):
            return None
        drained = [worker for worker in reserved_in(state, groups) if _is_drained(state, worker)]
        firsts = [group.available.first for group in groups]
        idle = [worker for worker in firsts if worker is not None and not worker.leases]
        if drained or idle:
            return min(drained + idle, key=by_leases)
        if not _is_overdue(state, sub_queue):
            return None
    # Another suspect, or a trial that is overdue, starts beside the tasks of a worker.
    found = [_first_to_join(state, sub_queue, group) for group in groups]
    return min([worker for worker in found if worker is not None], key=by_load, default=None)


def end_reservations(state: State) -> None:
    """Let other tasks join on the workers that have been reserved for `RESERVED_MS`."""
    reserved = state.groups.reserved
    for number in sorted(reserved):
        if reserved_until_ms(reserved[number]) <= state.now.cluster_ms:
            state.groups.release(reserved[number])


def next_ms(state: State) -> int:
    """The cluster time at which the next reservation changes. A worker must be reserved."""
    times = []
    for worker in state.groups.reserved.values():
        times.append(reserved_until_ms(worker))
        drained_ms = worker.reserved_at_ms + DRAIN_MS
        if drained_ms > state.now.cluster_ms and not _has_suspects(state, worker):
            times.append(drained_ms)
    return min(times)


def reserved_until_ms(worker: Worker) -> int:
    """The cluster time at which a worker's reservation ends at the latest."""
    return worker.reserved_at_ms + RESERVED_MS


def is_admitted(state: State, sub_queue: SubQueue) -> bool:
    """Whether the concurrency and rate limits allow the sub-queue's first task to start.

    While a limit blocks the suspect, a worker that was reserved for it stays reserved. The suspect
    can then start as soon as the limits allow.
    """
    first = sub_queue.tasks.first
    return first is not None and usage.is_free(state, first.spec)


def groups_of(sub_queue: SubQueue) -> list[WorkerGroup]:
    """The worker groups that can run the sub-queue's suspects."""
    return [group for group in sub_queue.partition.groups if group.takes(sub_queue)]


def reserved_in(state: State, groups: list[WorkerGroup]) -> list[Worker]:
    """The reserved members of these groups."""
    of_worker = state.groups.of_worker
    return [
        worker for number, worker in state.groups.reserved.items() if of_worker[number] in groups
    ]


def is_blocked(worker: Worker) -> bool:
    """Whether all slots of a worker are blocked. Such a worker may stay busy for a long time."""
    return worker.blocked_slots == worker.slots


def by_last_lease(worker: Worker) -> tuple[int, int]:
    """Sorts the worker first that has gone longest without a new task."""
    return worker.newest_token, worker.number


def by_leases(worker: Worker) -> tuple[int, int, int]:
    """Sorts the worker with the fewest leases first."""
    return len(worker.leases), worker.newest_token, worker.number


def _unpaused(state: State) -> list[SubQueue]:
    return [sub_queue for sub_queue in state.ready.suspects if not sub_queue.partition.is_paused]


def _serve(state: State) -> None:
    """Lease suspects, the least suspected first. Reserve a worker for a trial that finds none."""
    waiting = _unpaused(state)
    while waiting and state.units_left:
        sub_queue = min(waiting, key=_by_suspicion)
        task, run = _first(sub_queue)
        is_free = is_admitted(state, sub_queue)
        worker = free_worker(state, sub_queue) if is_free else None
        if worker is not None:
            state.units_left -= 1
            grant(state, task, worker)
        elif is_free and not run.suspects_max:
            _reserve_one(state, groups_of(sub_queue))
        if worker is None or sub_queue.tasks.first is None:
            waiting.remove(sub_queue)


def _first_to_join(state: State, sub_queue: SubQueue, group: WorkerGroup) -> Worker | None:
    for worker in group.available:
        if _may_join(state, sub_queue, worker):
            return worker
    return None


def _may_join(state: State, sub_queue: SubQueue, worker: Worker) -> bool:
    """Whether the sub-queue's first suspect may start beside the tasks of an unreserved worker."""
    _, run = _first(sub_queue)
    # The `suspects_max` of each suspect on the worker, by lease token; None if it has no suspects.
    limits = state.groups.suspects_of.get(worker.number)
    if run.suspects_max:
        return limits is None or len(limits) < min(run.suspects_max, *limits.values())
    is_due = limits is None and _is_overdue(state, sub_queue)
    return is_due and not _is_trial_running(state, groups_of(sub_queue))


def _is_trial_running(state: State, groups: list[WorkerGroup]) -> bool:
    return any(_has_suspects(state, worker) for worker in reserved_in(state, groups))


def _is_overdue(state: State, sub_queue: SubQueue) -> bool:
    """Whether the first suspect has limits, and has waited for `LIMITED_WAIT_MS`."""
    task, _ = _first(sub_queue)
    since_ms = arrival_of(task.sort_key, task.spec.priority) // ARRIVALS_PER_MS
    return task.spec.has_limiters and since_ms + LIMITED_WAIT_MS <= state.now.cluster_ms


def _is_drained(state: State, worker: Worker) -> bool:
    """Whether a reserved worker can begin a trial."""
    is_late = worker.reserved_at_ms + DRAIN_MS <= state.now.cluster_ms
    return worker.free_slots > 0 and not worker.is_silent and (is_late or not worker.leases)


def _has_suspects(state: State, worker: Worker) -> bool:
    return worker.number in state.groups.suspects_of


def _reserve_one(state: State, groups: list[WorkerGroup]) -> None:
    """Reserve the busy worker with the fewest leases, unless one is reserved already."""
    if reserved_in(state, groups):
        return
    busy = [
        worker
        for group in groups
        for worker in group.members.values()
        if worker.leases
        and not (worker.is_silent or is_blocked(worker) or _has_suspects(state, worker))
    ]
    if busy:
        _reserve(state, min(busy, key=by_leases))


def _reserve(state: State, worker: Worker) -> None:
    worker.reserved_at_ms = state.now.cluster_ms
    state.groups.reserve(worker)


def _release_others(state: State) -> bool:
    """Release the reserved workers that no trial needs, and return whether there were any."""
    trials = [groups_of(trial) for trial in _unpaused(state) if not _first(trial)[1].suspects_max]
    awaited = [
        group for groups in trials if not _is_trial_running(state, groups) for group in groups
    ]
    unneeded = [
        state.groups.reserved[number]
        for number in sorted(state.groups.reserved)
        if number not in state.groups.suspects_of and state.groups.of_worker[number] not in awaited
    ]
    for worker in unneeded:
        state.groups.release(worker)
    return bool(unneeded)


def _first(sub_queue: SubQueue) -> tuple[Task, TaskRun]:
    task = sub_queue.tasks.first
    assert task is not None, "a sub-queue must have a task"
    assert task.run is not None, "a suspect must have a Run record"
    return task, task.run


def _by_suspicion(sub_queue: SubQueue) -> tuple[int, int]:
    """Sorts the least suspected tasks first, so that they need not wait for further crashes."""
    task, run = _first(sub_queue)
    return -run.suspects_max, task.sort_key
