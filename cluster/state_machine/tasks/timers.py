"""Actions that become due: timeouts, lost workers, starts, retries, expiries and removals.

Each log entry has a work budget of `UNITS_MAX` actions. Any further due actions are left for the
next entry. A *rule* is a function that performs one due action of a certain type, or returns False
if no such action is due.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import LOST, SCHEDULED, Task, Worker, due_key, due_ms
from quorate.cluster.state_machine.operations import bulk_operations
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.schedules import due_moments
from quorate.cluster.state_machine.scheduling import former_isolation, isolation, scheduler, workers
from quorate.cluster.state_machine.state import State, by_timeout, by_timer
from quorate.cluster.state_machine.tasks import leases, outcomes, overruns, suspects, transitions

UNITS_MAX = 1_000

_Rule = Callable[[State], bool]  # Performs one due action, or returns False if none is due.


def run_timers(state: State) -> int:
    """Run as many due actions as the log entry's work budget allows. Return how many ran."""
    _open_gates(state)
    before = state.units_left
    _apply(state, _RULES_BEFORE, before)
    # Bulk operations get half of the remaining work budget now. They also get whatever is left
    # after `_RULES_AFTER` has run.
    if state.operations.open:
        _apply(state, (bulk_operations.advance,), (state.units_left + 1) // 2)
    _apply(state, _RULES_AFTER, state.units_left)
    if state.operations.open:
        _apply(state, (bulk_operations.advance,), state.units_left)
    is_halving = state.machine_version >= suspects.HALVING_FROM
    if state.groups.reserved and is_halving:
        isolation.end_reservations(state)
    scheduler.match(state)
    if state.units_left and (state.ready.suspects or state.groups.reserved):
        (isolation.isolate if is_halving else former_isolation.isolate)(state)
        scheduler.match(state)  # Workers whose reservation has ended can get tasks again.
    if state.flow.postponed:
        usage.reopen_postponed(state)
        scheduler.match(state)
    return before - state.units_left


def _apply(state: State, rules: tuple[_Rule, ...], units_max: int) -> None:
    """Call each of *rules* until it returns False. Stop after *units_max* units of work."""
    left = state.units_left - units_max
    for rule in rules:
        while state.units_left > left and rule(state):
            state.units_left -= 1


def next_cluster_ms(state: State) -> int | None:
    """The cluster time at which the next action is due."""
    now_ms = state.now.cluster_ms
    next_ms: int | None = None
    # Work that the last entry has not finished is due now.
    if state.groups.fresh or state.operations.open or quota.next_evicted(state) is not None:
        next_ms = now_ms
    if state.operations.finished:
        next_ms = _earlier(next_ms, state.operations.forget_ms())
    if state.sessions:
        worker = next(iter(state.sessions.values()))
        is_lost = worker.status is LOST  # The worker's leases must still be revoked.
        next_ms = _earlier(next_ms, now_ms if is_lost else deadline_ms(state, worker))
    if state.lost:
        next_ms = _earlier(next_ms, next(iter(state.lost.values())).deadline_ms)
    if state.groups.reserved and state.machine_version >= suspects.HALVING_FROM:
        next_ms = _earlier(next_ms, isolation.next_ms(state))
    gate = state.flow.timers.first
    if gate is not None and gate.timer is not None:
        next_ms = _earlier(next_ms, gate.timer[0])
    next_ms = _earlier(next_ms, overruns.next_ms(state))
    first = state.timeouts.first
    return next_ms if first is None else _earlier(next_ms, due_ms(by_timeout(first)))


def next_wall_ms(state: State) -> int | None:
    """The wall time at which the next action is due."""
    _, due = _next_timer(state)
    next_ms = None if due is None else due_ms(due)
    if state.schedules.timers.first is not None:
        next_ms = _earlier(next_ms, due_moments.next_ms(state))
    if state.keys.in_order:
        next_ms = _earlier(next_ms, state.keys.next_ms())
    if state.unique_tasks.recent:
        next_ms = _earlier(next_ms, state.unique_tasks.next_ms())
    return next_ms


def _earlier(one: int | None, other: int | None) -> int | None:
    return one if other is None or (one is not None and one < other) else other


def deadline_ms(state: State, worker: Worker) -> int:
    """The cluster time at which the worker's session expires."""
    return max(worker.deadline_ms, state.grace_until_ms)


def _next_timer(state: State) -> tuple[Task | None, int | None]:
    """The task whose timer is due first, and its `due_key` in wall time."""
    task, dated = state.timers.first, state.dated.first
    due = None if task is None else task.timer
    if dated is not None:
        dated_due: int = by_timer(dated) - due_key(state.calendar_offset_ms, 0)
        if due is None or dated_due < due:
            return dated, dated_due
    return task, due


def _open_gates(state: State) -> None:
    """Unblock the tasks whose rate limit now allows them to start.

    All due gates (rate limiters) are opened, regardless of the work budget `UNITS_MAX`. Loading a
    snapshot also opens all of them. If this function left some closed, a running node would diverge
    from a node that has just restarted.
    """
    while (gate := state.flow.timers.first) is not None and by_timer(gate)[0] <= state.flow.now_ms:
        usage.reopen(state, gate)


def _run_schedule(state: State) -> bool:
    """Process the earliest due schedule once."""
    return state.schedules.timers.first is not None and due_moments.take_due(state)


def _time_out(state: State) -> bool:
    """End a run that took too long.

    The worker learns of the timeout later, when the cluster tells it that it has lost the lease.
    """
    task = state.timeouts.first
    if task is None or due_ms(by_timeout(task)) > state.now.cluster_ms:
        return False
    run = transitions.run_of(state, task)
    is_suspect = run.is_suspect
    if state.machine_version >= overruns.OVERRUNS_FROM:
        overruns.begin(state, task, run)
    worker = leases.take_back(state, task)
    workers.doubt(state, worker, run)
    if state.machine_version >= workers.FAILURES_COUNTED_FROM:
        worker.tasks_processed += 1
    outcomes.fail_attempt(state, task, "timeout", may_retry=True, worker_id=worker.id)
    # A suspect that times out stays a suspect, because it may have crashed the worker.
    run.is_suspect = is_suspect
    return True


def _lose(state: State) -> bool:
    """Perform the next step in removing a worker whose session has expired.

    The first step ends the session. Each further step revokes one lease. The last step moves the
    worker to `state.lost`.
    """
    worker = next(iter(state.sessions.values()), None)
    if worker is None:
        return False
    if worker.status is not LOST:
        if deadline_ms(state, worker) > state.now.cluster_ms:
            return False
        if workers.is_owed_time(state, worker):
            workers.wait_longer(state, worker)
        else:
            workers.lose(state, worker)
        return True

    tasks = state.spaces[worker.namespace].tasks
    # Prefetched tasks are not suspected of having crashed the worker.
    if len(worker.leases) > worker.slots:
        outcomes.return_from_lost(state, tasks[next(reversed(worker.leases.values()))])
    elif worker.leases:
        outcomes.lose_delivery(state, tasks[next(iter(worker.leases.values()))])
    else:
        workers.remember(state, worker)
    return True


def _forget(state: State) -> bool:
    """Remove a worker that was lost long ago."""
    worker = next(iter(state.lost.values())) if state.lost else None
    if worker is None or worker.deadline_ms > state.now.cluster_ms:
        return False
    workers.forget(state, worker)
    return True


def _evict(state: State) -> bool:
    """Remove an ended task because the memory limit is exceeded."""
    task = quota.next_evicted(state)
    if task is None:
        return False
    transitions.remove(state, task, why="evicted")
    return True


def _forget_operation(state: State) -> bool:
    """Forget an operation that finished long ago."""
    return bool(state.operations.finished) and state.operations.forget_due(state.now.cluster_ms)


def _forget_key(state: State) -> bool:
    """Forget an idempotency key whose retention is over."""
    if not state.keys.in_order or state.keys.forget_due(state.now.wall_ms) is None:
        return False
    state.bytes_used -= sizes.KEY_BYTES
    return True


def _forget_submission(state: State) -> bool:
    """Remove a unique task's expired deduplication record, so that an equal task is accepted."""
    if not state.unique_tasks.recent or not state.unique_tasks.forget_due(state.now.wall_ms):
        return False
    state.bytes_used -= sizes.KEY_BYTES
    return True


def _fire_timer(state: State) -> bool:
    """Start, retry, expire or remove the task whose timer is due."""
    task, due = _next_timer(state)
    if task is None or due is None or due_ms(due) > state.now.wall_ms:
        return False
    if task.is_dated and task.status is SCHEDULED:
        calendar.set_expiry(state, task)
    if task.status.is_final:
        transitions.remove(state, task)
    elif transitions.is_expired(state, task):
        transitions.expire(state, task)
    else:
        transitions.make_ready(state, task)
    return True


_RULES_BEFORE: tuple[_Rule, ...] = (_time_out, overruns.end_due, _lose, _forget, _evict)
_RULES_AFTER: tuple[_Rule, ...] = (
    *(_run_schedule, _fire_timer),
    *(_forget_operation, _forget_key, _forget_submission),
)
