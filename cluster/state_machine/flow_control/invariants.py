"""The invariants of flow control, each checked by a full scan. For tests only."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from quorate.cluster.state_machine.model import FAILED, PENDING, PROCESSING, SCHEDULED
from quorate.cluster.state_machine.records.gates import Gate, Waiter
from quorate.cluster.state_machine.records.limit_registry import by_timer
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.records.tasks import Task, key_of
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    for namespace, space in state.spaces.items():
        due: defaultdict[tuple[str, str], list[Task]] = defaultdict(list)
        for task in space.tasks.values():
            key = key_of(task)
            if key is not None and _takes_part(task):
                due[task.kind.queue, key].append(task)
        for queue in space.queues:
            yield from _keys(queue, due)
            yield from _settings(queue)
        if due:
            yield f"{namespace}: no queue contains the keys {sorted(due)}"
    yield from _gates(state)
    yield from _waiters(state)
    yield from _tenants(state)


def _takes_part(task: Task) -> bool:
    """Whether a task holds the lock on its ordering key, or waits for that lock."""
    is_held = task.status is FAILED and task.has_key and task.kind.holds_key
    return is_held or not (task.status.is_final or task.status is SCHEDULED)


def _keys(queue: Queue, due: dict[tuple[str, str], list[Task]]) -> Iterator[str]:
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


def _settings(queue: Queue) -> Iterator[str]:
    if (queue.settings == NO_SETTINGS) != (queue.settings is NO_SETTINGS):
        yield f"queue {queue.name} has a copy of the default settings"


def _gates(state: State) -> Iterator[str]:
    """Each gate's `used` count matches the running tasks, and the list of timers is correct."""
    used: Counter[Gate] = Counter()
    for space in state.spaces.values():
        for task in space.tasks.values():
            if task.status is PROCESSING:
                used.update(dict(state.flow.gates_of(task.kind)))
    for overrun in state.flow.overruns.by_deadline:
        used.update(dict(state.flow.gates_of(overrun.kind)))
    gates = list(_all_gates(state))
    for gate in gates:
        if gate.used != used.pop(gate, 0):
            yield f"gate {gate.key} counts {gate.used} units in use, which is wrong"
        if gate.siblings is not None and not (gate.used or gate.waiters or gate.timer):
            yield f"gate {gate.key} is stored although no task or timer needs it"
    if used:
        yield f"running tasks use unknown gates: {[gate.key for gate in used]}"
    timed = [gate for gate in gates if gate.timer is not None]
    if sorted(timed, key=by_timer) != list(state.flow.timers):
        yield "the timers of gates do not match the gates"


def _waiters(state: State) -> Iterator[str]:
    """A gate is closed for a task if and only if its limit forbids the task to start."""
    for waiter in _all_waiters(state):
        closed = sum(gate.waiters[waiter][1] for gate, _ in waiter.gates)
        if waiter.closed_gates != closed:
            yield f"a waiter counts {waiter.closed_gates} closed gates, expected {closed}"
    for gate in _all_gates(state):
        if gate.blocked_waiters != sum(is_closed for _, is_closed in gate.waiters.values()):
            yield f"gate {gate.key} counts {gate.blocked_waiters} blocked waiters, which is wrong"
        for waiter, (share, is_closed) in gate.waiters.items():
            if is_closed is gate.admits(share, state.flow.now_ms):
                yield f"gate {gate.key} has the wrong open/closed state for a waiter"
            if (gate, share) not in waiter.gates:
                yield f"gate {gate.key} lists a waiter whose gates do not include it"


def _all_gates(state: State) -> Iterator[Gate]:
    for limit in state.flow.by_key.values():
        yield from limit.gates.values()
    for space in state.spaces.values():
        for queue in space.queues:
            if queue.gate is not None:
                yield queue.gate
            yield from (queue.tenant_gates or {}).values()


def _all_waiters(state: State) -> Iterator[Waiter]:
    for partition in state.ready.partitions.values():
        yield partition
        yield from partition.places()
        yield from partition.every()


def _tenants(state: State) -> Iterator[str]:
    """Each tenant with waiting tasks is in `queue.tenants`, with the correct `heads`."""
    for namespace, space in state.spaces.items():
        for queue in space.queues:
            places: defaultdict[str | None, dict[Waiter, None]] = defaultdict(dict)
            for partition in state.ready.by_queue.get((namespace, queue.name), ()):
                for place in partition.places():
                    places[place.tenant][place] = None
                    tenant = queue.tenants and queue.tenants.by_name.get(place.tenant)
                    if place.share is not tenant:
                        yield f"queue {queue.name}: tenant {place.tenant} is not registered"
            if queue.tenants is None:
                if any(tenant is not None for tenant in places):
                    yield f"queue {queue.name}: tasks have tenants, but queue.tenants is None"
            elif {name: each.heads for name, each in queue.tenants.by_name.items()} != places:
                yield f"queue {queue.name}: its tenants do not match the waiting tasks"
