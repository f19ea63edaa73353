"""The invariants of flow control, each checked by a full scan."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import chain

from quorate.cluster.state_machine.model import BLOCKED, FAILED, PENDING, PROCESSING, SCHEDULED
from quorate.cluster.state_machine.records.limit_registry import by_timer
from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.sub_queues import TaskList
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.records.tasks import Task, key_of
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    tables = state.tables
    due: defaultdict[tuple[str, str], list[Task]] = defaultdict(list)
    for task in tables.tasks.values():
        key = key_of(task)
        if key is not None and _holds_or_awaits_key(task):
            due[task.spec.queue, key].append(task)
    for queue in tables.queues:
        yield from _check_keys(queue, due)
        yield from _check_settings(queue)
    if due:
        yield f"no queue contains the keys {sorted(due)}"
    yield from _check_limiters(state)
    yield from _check_waiters(state)
    yield from _check_lines(state)
    yield from _check_tenants(state)


def _holds_or_awaits_key(task: Task) -> bool:
    """Whether a task holds the lock on its ordering key, or waits for that lock."""
    if task.status is BLOCKED:
        return task.has_key
    is_held = task.status is FAILED and task.has_key and task.spec.holds_key
    return is_held or not (task.status.is_final or task.status is SCHEDULED)


def _check_keys(queue: Queue, due: dict[tuple[str, str], list[Task]]) -> Iterator[str]:
    """Each ordering key is locked by exactly one task, and the other tasks with this key wait."""
    for key, line in queue.keys.items():
        tasks = due.pop((queue.name, key), [])
        waiting = [] if line.waiting is None else list(line.waiting)
        if [task for task in tasks if task.has_key] != [line.owner]:
            yield f"queue {queue.name}: the key {key!r} has the wrong owner"
        others = [task for task in tasks if not task.has_key]
        if sorted(task.id for task in others) != sorted(task.id for task in waiting):
            yield f"queue {queue.name}: the wrong tasks wait for the key {key!r}"
        if any(task.status is not PENDING for task in waiting):
            yield f"queue {queue.name}: a task that waits for the key {key!r} is not pending"


def _check_settings(queue: Queue) -> Iterator[str]:
    if (queue.settings == NO_SETTINGS) != (queue.settings is NO_SETTINGS):
        yield f"queue {queue.name} has a copy of the default settings"


def _check_limiters(state: State) -> Iterator[str]:
    """Each limiter's `used` count matches the running tasks, and the list of timers is correct."""
    used: Counter[Limiter] = Counter()
    for task in state.tables.tasks.values():
        if task.status is PROCESSING:
            used.update(dict(state.flow.limiters_of(task.spec)))
    for overrun in state.flow.overruns.by_deadline:
        used.update(dict(state.flow.limiters_of(overrun.spec)))
    limiters = list(_all_limiters(state))
    for limiter in limiters:
        if limiter.used != used.pop(limiter, 0) and limiter is not state.flow.missing:
            yield f"limiter {limiter.key} counts {limiter.used} units in use, which is wrong"
        if limiter.siblings is not None and not (limiter.used or limiter.waiters or limiter.timer):
            yield f"limiter {limiter.key} is stored although no task or timer needs it"
    if used:
        yield f"running tasks use unknown limiters: {[limiter.key for limiter in used]}"
    timed = [limiter for limiter in limiters if limiter.timer is not None]
    if sorted(timed, key=by_timer) != list(state.flow.timers):
        yield "the timers of limiters do not match the limiters"


def _check_waiters(state: State) -> Iterator[str]:
    """A limiter is closed for a task if and only if its limit forbids the task to start."""
    for waiter in _all_waiters(state):
        closed = sum(limiter.waiters[waiter][1] for limiter, _ in waiter.limiters)
        if waiter.closed_limiters != closed:
            yield f"a waiter counts {waiter.closed_limiters} closed limiters, expected {closed}"
        if not all(limiter.is_kept for limiter, _ in waiter.limiters):
            yield "a waiter has a limiter that is not stored"
    for limiter in _all_limiters(state):
        if limiter.blocked_waiters != sum(is_closed for _, is_closed in limiter.waiters.values()):
            yield f"limiter {limiter.key} counts {limiter.blocked_waiters} blocked waiters"
        for waiter, (units, is_closed) in limiter.waiters.items():
            if is_closed is limiter.admits(units, state.flow.now_ms):
                yield f"limiter {limiter.key} has the wrong open/closed state for a waiter"
            if (limiter, units) not in waiter.limiters:
                yield f"limiter {limiter.key} lists a waiter whose limiters do not include it"


def _check_lines(state: State) -> Iterator[str]:
    """Each waiter is at its place in a line or in `unsorted`, and no line is still being opened."""
    for limiter in _all_limiters(state):
        by_key: defaultdict[Queue | None, list[tuple[int, Waiter]]] = defaultdict(list)
        by_turn: defaultdict[Queue, dict[Waiter, None]] = defaultdict(dict)
        for waiter, (units, is_closed) in limiter.waiters.items():
            if units != 1 or not is_closed:
                continue
            key, queue = waiter.next_line_key(), waiter.next_line_queue()
            if key is not None:
                by_key[queue].append((key, waiter))
            elif queue is not None and queue.tenants is not None:
                by_turn[queue][waiter] = None
        lines = limiter.sorted_lines
        listed = chain(limiter.unsorted, *lines.values(), *limiter.tenant_lines.values())
        actual = {
            queue: [(waiter.line_key, waiter) for waiter in line] for queue, line in lines.items()
        }
        if (
            actual != {queue: sorted(line) for queue, line in by_key.items()}
            or by_turn != limiter.tenant_lines
            or Counter(listed) != Counter(list(limiter.waiters))
            or limiter in state.flow.opening
        ):
            yield f"limiter {limiter.key}: its line does not match its waiters"


def _all_limiters(state: State) -> Iterator[Limiter]:
    if state.flow.missing is not None:
        yield state.flow.missing
    for limit in state.flow.by_key.values():
        yield from limit.limiters.values()
    for queue in state.tables.queues:
        if queue.limiter is not None:
            yield queue.limiter
        yield from (queue.tenant_limiters or {}).values()


def _all_waiters(state: State) -> Iterator[Waiter]:
    for partition in state.ready.partitions.values():
        yield partition
        yield from partition.task_lists()
        yield from partition.all_sub_queues()
        for bundle in partition.all_bundles():
            yield from (bundle, *bundle.by_tenant.values())


def _check_tenants(state: State) -> Iterator[str]:
    """Each tenant with waiting tasks is in `queue.tenants`, with the correct `lists`."""
    for queue in state.tables.queues:
        lists: defaultdict[str | None, dict[TaskList, None]] = defaultdict(dict)
        for partition in state.ready.by_queue.get(queue.name, ()):
            for task_list in partition.task_lists():
                lists[task_list.tenant][task_list] = None
                tenant = queue.tenants and queue.tenants.by_name.get(task_list.tenant)
                if task_list.turn is not tenant:
                    yield f"queue {queue.name}: tenant {task_list.tenant} is not registered"
        if queue.tenants is None:
            if any(tenant is not None for tenant in lists):
                yield f"queue {queue.name}: tasks have tenants, but queue.tenants is None"
        elif {name: turn.lists for name, turn in queue.tenants.by_name.items()} != lists:
            yield f"queue {queue.name}: its tenants do not match the waiting tasks"


def check_pauses(state: State) -> Iterator[str]:
    """Limits, limiters and the list of timers agree on the pauses."""
    limits = state.flow.by_key.values()
    listed = sorted(pause for limit in limits for pause in limit.pauses.values())
    if listed != list(state.flow.pauses):
        yield "the timers of pauses do not match the pauses of limits"
    for limit in limits:
        for tenant, limiter in limit.limiters.items():
            if limiter.paused_until_ms != limit.paused_until_ms(tenant):
                yield f"limiter {limiter.key} has the wrong end of a pause"
