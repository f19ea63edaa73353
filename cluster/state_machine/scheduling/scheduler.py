"""Leases pending tasks to workers with free slots, by the rule in `docs/internals/scheduler.md`.

The scheduler runs after every command, and each pass leases until no task can start. The next pass
therefore needs to check only the tasks and slots that have become available since then
(`WorkerGroups.fresh`). Checking more changes no decision.

Short tasks are also *prefetched* (`prefetch`). They wait in a busy worker, so that a slot does
not stay empty while the cluster commits the result of its last task.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values import payloads
from quorate.base.values.constants import RIDERS_MAX, SLOTS_MAX
from quorate.base.values.rule_versions import (
    KEYS_PREFETCHED_FROM,
    ONE_ORDER_FROM,
    URGENCY_FROM,
)
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.former_rules import former_passes
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import assignments, batches, stepping_aside
from quorate.cluster.state_machine.scheduling.agenda import Agenda
from quorate.cluster.state_machine.scheduling.assignments import suspect_before
from quorate.cluster.state_machine.scheduling.hidden_lists import task_to_lease
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts, leases, transitions

# The maximum number of leases per scheduler pass. It is reached only if one command frees slots on
# many workers.
LEASES_MAX = 1_000
# Tasks with larger payloads are not prefetched, because sending them takes too long.
PREFETCH_BYTES_MAX: Final = 16 << 10
PREFETCH_EXPIRY_MS: Final = 1_000  # A task that expires within this time is not prefetched.


def match(state: State) -> None:
    """Lease tasks in order, until no worker with a free slot can take a waiting task.

    A task that has expired is ended instead. The pass stops early if the log entry's work budget
    does not allow that, or after `LEASES_MAX` leases. The next pass then checks all workers.
    """
    if state.of(Maintenance).mode is not None:
        _skip_pass(state)
        return
    groups, token_max = state.groups, state.newest_token + LEASES_MAX
    if state.machine_version < ONE_ORDER_FROM:
        former_passes.match(state, token_max)
        return
    if groups.yielded:
        groups.fresh.update(groups.yielded)
        groups.yielded.clear()
    lines = state.ready.aside.lines
    if lines:
        stepping_aside.recall(state)
    while groups.fresh or state.flow.opening:
        if not _serve_next(state, token_max):
            _skip_pass(state)
            groups.mark_groups(groups.by_profile.values())
            return
        if lines:
            stepping_aside.recall(state)


def _skip_pass(state: State) -> None:
    """Lease nothing, and keep no work for the next pass, which must check all workers."""
    usage.end_opening(state)
    state.groups.fresh.clear()
    state.groups.yielded.clear()


def _serve_next(state: State, token_max: int) -> bool:
    """Do a part of the pass. Return False if it must stop.

    After most commands, only one sub-queue or worker group has changed. It yields the next task
    without an `Agenda`, unless tasks may have to wait despite free units (see `hidden_lists.py`).
    """
    fresh, flow = state.groups.fresh, state.flow
    if len(fresh) != 1 or flow.opening:
        return _serve_agenda(state, token_max)
    (source,) = fresh
    sub_queue = source.best()
    worker = None if sub_queue is None else assignments.least_loaded(sub_queue)
    if sub_queue is None or worker is None:
        fresh.clear()
        return True
    # With named limits, batches that are ending, or little space for notifications, the next task
    # may have to wait. Only an agenda checks that.
    if (
        flow.sub_queues
        or flow.postponed
        or state.ready.gathering.ending
        or notification_space.is_short(state)
    ):
        return _serve_agenda(state, token_max)
    task = _next_task(state, sub_queue)
    return state.newest_token < token_max and assignments.assign(state, task, sub_queue, worker)


def _serve_agenda(state: State, token_max: int) -> bool:
    """Lease until no task can start, one expires, or a batch begins. False ends the pass."""
    agenda = Agenda(state)
    units_left = state.units_left
    may_go_on = True
    # An expiry can make other tasks pending, of which the agenda does not know. It costs a unit, so
    # a change of `units_left` ends this agenda.
    while may_go_on and units_left == state.units_left and (sub_queue := agenda.next_sub_queue()):
        worker = assignments.least_loaded(sub_queue)
        assert worker is not None, "a task that can start must have a worker"
        task = _next_task(state, sub_queue)
        may_go_on = state.newest_token < token_max
        # A probe moves its worker to another group, which the agenda would not notice.
        if may_go_on and (worker.probes or _may_take_hidden(state, task, worker)):
            agenda.close()
            return assignments.assign(state, task, sub_queue, worker)
        may_go_on = may_go_on and assignments.assign(state, task, sub_queue, worker)
    agenda.close()
    return may_go_on


def _may_take_hidden(state: State, task: Task, worker: Worker) -> bool:
    """Whether serving *task* may take tasks from hidden lists, so that these must be shown first.

    A batch does that, and so does an expiry that makes a workflow urgent.
    """
    return assignments.may_begin_batch(task, worker) or (
        state.machine_version >= URGENCY_FROM and transitions.is_expired(state, task)
    )


def _next_task(state: State, sub_queue: SubQueue) -> Task:
    first = sub_queue.next_task()
    task = None if first is None else task_to_lease(state, first)
    assert task is not None, "a sub-queue that is ready to be served must have a task"
    return task


def prefetch(state: State) -> None:
    """Prefetch tasks, round robin, for the workers that reported an outcome in this log entry.

    An outcome (a result or a failure) shows that the worker is making progress. Requiring one keeps
    tasks away from stuck or dead workers.

    Prefetching is the last step of a log entry, so the free slots of all workers are filled first.
    """
    groups = state.groups
    served = [(worker, dict(worker.ahead)) for worker in groups.reporting.values()]
    groups.reporting.clear()
    if state.of(Maintenance).mode is not None:
        return
    token_max = state.newest_token + LEASES_MAX
    while served and not groups.fresh and state.newest_token < token_max:
        served = [
            (worker, counts) for worker, counts in served if _prefetch_one(state, worker, counts)
        ]


def _prefetch_one(state: State, worker: Worker, counts: dict[str, int]) -> bool:
    """Try to prefetch the next task for *worker*, and return whether that succeeded.

    *counts* says for each type how many tasks the worker takes beyond its slots.
    If the next task cannot be prefetched, the tasks behind it are not prefetched either.
    """
    group = state.groups.of_worker.get(worker.number)
    if group is None or group.node.is_suspended or worker.is_reserved or worker.is_silent:
        return False
    slots = min(worker.slots - worker.blocked_slots, worker.asked)
    sub_queue = group.next_sub_queue()
    if sub_queue is None or not slots or worker.riders >= RIDERS_MAX:
        return False
    if len(worker.leases) - worker.riders >= min(slots + counts.get(sub_queue.type, 0), SLOTS_MAX):
        return False
    if worker.once_types and worker.starts_once(sub_queue.type):  # Its lease may mark the task.
        return False
    task = sub_queue.next_task()
    assert task is not None, "a sub-queue that is ready to be served must have a task"
    # A last attempt that needs another worker waits for a free slot, and is not overtaken there.
    if state.ready.aside.lines and stepping_aside.goes_first(state, task, worker):
        return False
    if task.run is not None and (tail := last_attempts.shunned(state, task)) is not None:
        is_fit = last_attempts.may_take(worker, task, tail)
        return not is_fit and stepping_aside.step_aside(state, task, tail)
    batching = worker.batching.get(sub_queue.type) if worker.batching else None
    takes_timeouts = worker.ahead_timeouts and batching is None
    # Suspects are not prefetched, so they would never find a free slot behind prefetched tasks.
    if not _may_wait_in_worker(state, task, takes_timeouts) or suspect_before(state, task, worker):
        return False
    if batching is None:
        leases.grant(state, task, worker, is_prefetched=True)
    elif batches.is_full(task, batching) and not batches.gathered(state, task, batching):
        batches.lease(state, task, worker, batching, _may_wait_in_worker)
    else:
        return False
    return True


def _may_wait_in_worker(state: State, task: Task, takes_timeouts: bool = False) -> bool:
    spec, timeout_ms = task.spec, task.spec.policy.timeout_ms
    # Limits take effect when a task is leased, so such a task must start at once. For some workers,
    # the lease also counts as the only start of a task.
    if spec.has_limiters or spec.plain.is_at_most_once:
        return False
    # A shorter timeout could be over before a heartbeat has confirmed it: see `leases.grant`.
    if timeout_ms is not None and not (takes_timeouts and timeout_ms >= 2 * state.lease_ms):
        return False
    if spec.notify is not None and notification_space.holds_back(state, task):
        return False
    # The waits of all tasks with one key would add up.
    if task.has_key and (state.machine_version < KEYS_PREFETCHED_FROM or keys.is_awaited(task)):
        return False
    run = task.run
    # A task whose last worker was lost may have caused the crash. Prefetched tasks are never
    # suspected of crashing a worker, so a second crash would not be attributed to it.
    if run is not None and (run.late_token is not None or run.unstarted_by):
        return False
    expires_at_ms = task.expires_at_ms
    if expires_at_ms is not None and expires_at_ms <= state.now.wall_ms + PREFETCH_EXPIRY_MS:
        return False
    steps_size = 0 if run is None or run.steps is None else run.steps.size
    return payloads.size_of(task.payload) + steps_size <= PREFETCH_BYTES_MAX
