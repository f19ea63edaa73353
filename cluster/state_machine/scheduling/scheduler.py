"""Assigns pending tasks to workers with free slots.

The scheduler runs after every command. Each pass leases all the tasks that workers with free slots
can run. The next pass (`match`) therefore needs to check only the tasks and slots that have become
available since then (`WorkerGroups.fresh`). It never examines tasks that no connected worker can
run.

Short tasks are also *prefetched* (`lease_ahead`). They wait in a busy worker, so that a slot does
not stay empty while the cluster commits the result of its last task.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine import payloads
from quorate.cluster.state_machine.flow_control import savings, usage
from quorate.cluster.state_machine.memory import notification_room
from quorate.cluster.state_machine.model import SLOTS_MAX
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.ready.sub_queues import Lane, SubQueue, TaskList
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup, by_load
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.rule_versions import HALVING_FROM, KEYS_AHEAD_FROM, POOLS_FROM
from quorate.cluster.state_machine.scheduling import isolation
from quorate.cluster.state_machine.scheduling.agenda import (
    Agenda,
    former_sources,
    sources_of,
    without_pools,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions

# The maximum number of leases per scheduler pass. It is reached only if one command frees slots on
# many workers.
LEASES_MAX = 1_000
# Tasks with larger payloads are not prefetched, because sending them takes too long.
AHEAD_BYTES_MAX: Final = 16 << 10
AHEAD_EXPIRY_MS: Final = 1_000  # A task that expires within this time is not prefetched.

# The task lists that are hidden in the current pass, each with the saving to which it yields.
# A list without one waits for room for notifications.
_Hidden = list[tuple[TaskList, savings.Saving | None]]


def match(state: State) -> None:
    """Lease tasks in order, until no worker with a free slot can take a waiting task.

    Tasks go in the order of `agenda.py`, each to the least loaded worker that serves it.
    If that task has expired, it is marked as expired instead of being leased. This costs one
    unit of the log entry's work budget (`units_left`). The pass stops early when that budget runs
    out or after `LEASES_MAX` leases. The remaining work then stays in `fresh` for the next pass.
    """
    if state.maintenance.mode is not None:
        _skip_pass(state)
        return
    fresh = state.groups.fresh
    has_savings = bool(state.groups.yielded)
    if has_savings:
        fresh.update(state.groups.yielded)
        state.groups.yielded.clear()
    token_max = state.newest_token + LEASES_MAX
    while fresh or state.flow.opening:
        token, units_left = state.newest_token, state.units_left
        hidden: _Hidden = []
        opening = usage.begin_opening(state) if state.flow.opening else None
        has_pools = state.machine_version >= POOLS_FROM
        sources = sources_of(state, fresh) if has_pools else former_sources(fresh)
        # This iteration can add new items to `fresh`. For example, when a task expires, the next
        # task with the same ordering key becomes available.
        fresh.clear()
        if len(sources) == 1 and not opening:
            (source,) = sources
            while (best := source.best()) is not None and _serve(state, best, token_max, hidden):
                pass
        else:
            agenda = Agenda(state, sources, opening or [], has_savings=has_savings)
            while (best := agenda.take()) is not None:
                if _serve(state, best, token_max, hidden):
                    agenda.put_back()
        if state.flow.opening:
            usage.end_opening(state)
        if hidden:
            # A task that started or expired may have ended a saving.
            is_changed = token != state.newest_token or units_left != state.units_left
            _show_again(hidden, fresh if is_changed else state.groups.yielded)
        if not state.units_left or state.newest_token >= token_max:
            added = list(fresh)
            fresh.clear()
            fresh.update(dict.fromkeys(without_pools(sources) + added))
            return


def _skip_pass(state: State) -> None:
    """Lease nothing, and keep no work for the next pass. The end of the mode checks all workers."""
    usage.end_opening(state)
    state.groups.fresh.clear()
    state.groups.yielded.clear()


def _show_again(hidden: _Hidden, to_check: dict[SubQueue | WorkerGroup, None]) -> None:
    """Show the task lists that have yielded, and add their sub-queues to *to_check*."""
    for task_list, _ in hidden:
        task_list.is_yielding = False
        task_list.refresh()
        to_check[task_list.offered_in()] = None


def _serve(state: State, sub_queue: SubQueue, token_max: int, hidden: _Hidden) -> bool:
    """Lease the sub-queue's first task, or end it if it has expired; False if it must wait.

    If the task's units are saved for another task, or its notification has no room, its list is
    hidden and added to *hidden*.
    """
    worker = least_loaded(sub_queue)
    if worker is None or state.newest_token == token_max:
        return False
    task = sub_queue.next_task()
    assert task is not None, "a sub-queue that is ready to be served must have a task"
    if task.spec.notify is not None and notification_room.holds_back(state, task):
        task = _notification_behind(state, task, hidden)
        if task is None:
            return True
    run = task.run
    if run is not None and run.unstarted_by:
        worker = _least_loaded_other(sub_queue, run.unstarted_by) or worker
    if task.expires_at_ms is None or not transitions.is_expired(state, task):
        if not (task.spec.has_limiters and _yields(state, task, sub_queue, hidden)):
            suspect = _suspect_before(state, task, worker)
            if suspect is None:
                leases.grant(state, task, worker)
            else:
                isolation.grant(state, suspect, worker)
        return True
    if not state.units_left:
        return False
    state.units_left -= 1
    transitions.expire(state, task)
    return True


def _yields(state: State, task: Task, sub_queue: SubQueue, hidden: _Hidden) -> bool:
    """If units that *task* needs are saved, hide it and the tasks behind it that need them too."""
    saving = savings.saving_against(state, task, hidden[-1][1] if hidden else None)
    if saving is None:
        return False
    task_list = task.spec.task_list
    assert task_list is not None, "a pending task must have a sub-queue or lane"
    if saving.limiter.siblings is None and isinstance(task_list, Lane):
        # The other members of a bundle do not need this member's own limits.
        task_list = (
            task_list.sub_queue if task_list.sub_queue in saving.limiter.waiters else sub_queue
        )
    elif (
        isinstance(task_list, Lane)
        and task_list.bundled_in
        and task_list.bundled_in in saving.limiter.waiters
    ):
        task_list.bundled_in.yields_from = task.sort_key
        task_list = task_list.bundled_in
    _hide(task_list, saving, hidden)
    return True


def _notification_behind(state: State, task: Task, hidden: _Hidden) -> Task | None:
    """The notification for which *task* waits, if it is in the same list. Else hide that list."""
    task_list = task.spec.task_list
    assert task_list is not None, "a pending task must have a sub-queue or lane"
    newest = notification_room.unfinished_newest(state)
    if newest is not None and task_list.tasks.get(newest.sort_key) is newest:
        return newest
    _hide(task_list, None, hidden)
    return None


def _hide(task_list: TaskList, saving: savings.Saving | None, hidden: _Hidden) -> None:
    task_list.is_yielding = True
    task_list.refresh()
    hidden.append((task_list, saving))


def _suspect_before(state: State, task: Task, worker: Worker) -> Task | None:
    """The suspect (a task that may have crashed a worker) that goes before *task*, if any."""
    if not state.ready.suspects or state.machine_version < HALVING_FROM:
        return None
    return isolation.ahead_of(state, task, worker)


def least_loaded(sub_queue: SubQueue) -> Worker | None:
    """The least loaded worker that can take the next task."""
    best: Worker | None = None
    for pool in sub_queue.partition.pools.values():
        worker = pool.least_loaded() if pool.takes(sub_queue.type) else None
        if worker is not None and (best is None or by_load(worker) < by_load(best)):
            best = worker
    return best


def _least_loaded_other(sub_queue: SubQueue, but: tuple[int, ...]) -> Worker | None:
    """Like `least_loaded`, without the workers whose number is in *but*."""
    found = [_first_other(group, but) for group in isolation.groups_of(sub_queue)]
    return min([worker for worker in found if worker is not None], key=by_load, default=None)


def _first_other(group: WorkerGroup, but: tuple[int, ...]) -> Worker | None:
    """The least loaded worker of a group. Workers whose number is in *but* are skipped."""
    for worker in group.available:
        if worker.number not in but:
            return worker
    return None


def lease_ahead(state: State) -> None:
    """Prefetch tasks, round robin, for the workers that reported an outcome in this log entry.

    An outcome (a result or a failure) shows that the worker is making progress. Requiring one keeps
    tasks away from stuck or dead workers.

    Prefetching is the last step of a log entry, so the free slots of all workers are filled first.
    """
    groups = state.groups
    served = [(worker, dict(worker.ahead)) for worker in groups.reporting.values()]
    groups.reporting.clear()
    if state.maintenance.mode is not None:
        return
    token_max = state.newest_token + LEASES_MAX
    while served and not groups.fresh and state.newest_token < token_max:
        served = [
            (worker, wanted) for worker, wanted in served if _serve_ahead(state, worker, wanted)
        ]


def _serve_ahead(state: State, worker: Worker, wanted: dict[str, int]) -> bool:
    """Try to prefetch the next task for *worker*, and return whether that succeeded.

    If the next task cannot be prefetched, the tasks behind it are not prefetched either.
    """
    group = state.groups.of_worker.get(worker.number)
    if group is None or group.node.is_suspended or worker.is_reserved or worker.is_silent:
        return False
    slots = min(worker.slots - worker.blocked_slots, worker.asked)
    sub_queue = group.next_sub_queue()
    if sub_queue is None or not slots:
        return False
    if len(worker.leases) >= min(slots + wanted.get(sub_queue.type, 0), SLOTS_MAX):
        return False
    task = sub_queue.next_task()
    assert task is not None, "a sub-queue that is ready to be served must have a task"
    # Suspects are not prefetched, so they would never find a free slot behind prefetched tasks.
    if not _may_wait_in_worker(state, task) or _suspect_before(state, task, worker) is not None:
        return False
    leases.grant(state, task, worker)
    return True


def _may_wait_in_worker(state: State, task: Task) -> bool:
    spec = task.spec
    # Limits and timeouts take effect when a task is leased, so such a task must start at once.
    if spec.has_limiters or spec.policy.timeout_ms is not None:
        return False
    if spec.notify is not None and notification_room.holds_back(state, task):
        return False
    # The waits of all tasks with one key would add up.
    if task.has_key and (state.machine_version < KEYS_AHEAD_FROM or keys.is_awaited(task)):
        return False
    run = task.run
    # A task whose last worker was lost may have caused the crash. Do not prefetch it. Prefetched
    # tasks are never suspected of crashing a worker, so a second crash would not be attributed to
    # it.
    if run is not None and (run.late_token is not None or run.unstarted_by):
        return False
    if task.expires_at_ms is not None and task.expires_at_ms <= state.now.wall_ms + AHEAD_EXPIRY_MS:
        return False
    steps_size = 0 if run is None or run.steps is None else run.steps.size
    return payloads.size_of(task.payload) + steps_size <= AHEAD_BYTES_MAX
