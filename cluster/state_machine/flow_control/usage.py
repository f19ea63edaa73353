"""Tracks how many units of each limit are in use. A task holds its units while it is leased.

A *waiter* is a group of pending tasks that need the same limiters (`records/limiters.py`). A freed
unit opens its limiter at once for the waiters that are in none of its lines. The next scheduler
pass opens the lines (`lines.py`). Between passes, a limiter is open for exactly the waiters that it
admits.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from operator import attrgetter
from typing import Final

from quorate.base.values.rule_versions import (
    LINES_FROM,
    ONE_ORDER_FROM,
    REOPENING_FROM,
    SAVINGS_FROM,
)
from quorate.cluster.state_machine.flow_control import lines
from quorate.cluster.state_machine.records.limit_registry import by_timer
from quorate.cluster.state_machine.records.limiters import Limiter, Waiter, by_line_key
from quorate.cluster.state_machine.records.ready.sub_queues import QueuePartition, TaskList
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.state import State

_by_name: Final = attrgetter("name")


def take(state: State, task: Task, *, uses_turn: bool = True) -> None:
    """Count a newly leased task against its limits, and as a turn of its tenant and its queue.

    Call this before the task is removed from its sub-queue.
    """
    spec = task.spec
    queue = spec.queue_record
    if uses_turn and queue.tenants is not None:
        queue.tenants.serve(spec.tenant)
    if uses_turn and (queue.turns.weighted or queue.is_round_robin):
        queue.served = queue.turns.serve(queue.served, queue.settings.weight)
    if not spec.has_limiters:
        return
    flow = state.flow
    for limiter, units in flow.limiters_of(spec):
        if state.machine_version >= SAVINGS_FROM:
            limiter.last_sort_key = task.sort_key
        if not limiter.take(units, flow.now_ms):
            continue
        if limiter.rate is None and state.machine_version >= REOPENING_FROM:
            _close(state, limiter)
        else:
            reopen(state, limiter)


def give(state: State, spec: SharedSpec) -> None:
    """Free the units that a task used, because its lease has ended."""
    for limiter, units in state.flow.limiters_of(spec):
        # The result may differ between nodes, because snapshots omit empty partitions.
        is_awaited = limiter.give(units)
        if state.ready.suspects and (is_awaited or state.machine_version >= REOPENING_FROM):
            # Suspects (tasks whose worker was lost) get the freed units first. Otherwise ordinary
            # tasks would starve them.
            state.flow.postponed[limiter] = None
        elif is_awaited:
            reopen(state, limiter)


def count(state: State, spec: SharedSpec) -> None:
    """Count a run against its concurrency limits without starting it, such as in a snapshot."""
    for limiter, units in state.flow.limiters_of(spec):
        limiter.used += units
        reopen(state, limiter)


def is_free(state: State, spec: SharedSpec) -> bool:
    """Whether all concurrency and rate limits allow a task of this *spec* to start now."""
    return all(
        limiter.admits(units, state.flow.now_ms) for limiter, units in state.flow.limiters_of(spec)
    )


def reopen(state: State, limiter: Limiter) -> None:
    """Open or close a limiter after a change. If it opens, its waiting tasks can start."""
    # Snapshots omit empty partitions, so `len(waiters)` differs between nodes. Only those in a
    # line may decide. `ready.version` is the machine's version, but 0 while a state loads.
    is_short = len(limiter.waiters) - len(limiter.unsorted) < lines.LINE_MIN
    if state.ready.version < LINES_FROM or (is_short and limiter not in state.flow.opening):
        _update(state, limiter, limiter.waiters)
    else:
        _update(state, limiter, limiter.unsorted)
        if limiter.admits(1, state.flow.now_ms):
            state.flow.opening[limiter] = None
    state.flow.settle(limiter)


def open_due(state: State) -> None:
    """Unblock the tasks whose rate limit now allows them to start.

    All due limiters are opened, regardless of the entry's work budget. Loading a snapshot also
    opens all of them, and a running node must not differ from one that has just restarted.
    """
    flow = state.flow
    while (limiter := flow.timers.first) is not None and by_timer(limiter)[0] <= flow.now_ms:
        reopen(state, limiter)


def begin_opening(state: State) -> list[lines.LimitLine]:
    """The lines that a scheduler pass must open. Call `end_opening` after the pass."""
    to_open: list[lines.LimitLine] = []
    for limiter in state.flow.opening:
        # Usually, only the waiters that have left their line since `reopen` are opened here.
        is_for_all = _opens_for_all(state, limiter)
        _update(state, limiter, limiter.waiters if is_for_all else limiter.unsorted)
        if state.machine_version < ONE_ORDER_FROM and None not in limiter.sorted_lines:
            # Earlier rules open the lines of queues with weights at once.
            _update(state, limiter, sorted(chain(*limiter.sorted_lines.values()), key=by_line_key))
        now_ms = state.flow.now_ms
        to_open += [lines.PlainLine(limiter, now_ms, owner) for owner in limiter.sorted_lines]
        for queue in sorted(limiter.tenant_lines, key=_by_name):
            if len(limiter.tenant_lines[queue]) < lines.LINE_MIN:
                _update(state, limiter, limiter.tenant_lines[queue])
            else:
                to_open.append(lines.TenantLine(limiter, now_ms, queue))
    return to_open


def end_opening(state: State) -> None:
    """Open the limiters that still have free units for all their waiters."""
    for limiter in state.flow.opening:
        if limiter.admits(1, state.flow.now_ms):
            _update(state, limiter, limiter.waiters)
    state.flow.opening.clear()


def reopen_postponed(state: State) -> None:
    """Reopen the limiters in `FlowControl.postponed`.

    Suspects (tasks whose worker was lost) have had the first chance to take the freed units.
    Ordinary tasks may now take the rest.
    """
    while state.flow.postponed:
        limiter, _ = state.flow.postponed.popitem()
        # A tenant's limiter that was discarded meanwhile must not remove its successor.
        if limiter.is_kept or state.machine_version < REOPENING_FROM:
            reopen(state, limiter)


def _close(state: State, limiter: Limiter) -> None:
    """Close a limiter for the waiters that no longer fit.

    It must open nothing: `Limiter.largest` differs between nodes, so not all nodes get here.
    """
    too_large = [
        waiter
        for waiter in limiter.unsorted
        if not limiter.has_capacity(limiter.waiters[waiter][0])
    ]
    limiter.update(too_large, state.flow.now_ms)
    state.flow.settle(limiter)


def _opens_for_all(state: State, limiter: Limiter) -> bool:
    if state.machine_version >= ONE_ORDER_FROM:
        # The search for savers must see all lanes that their tenant's limits admit.
        return limiter.siblings is not None and bool(state.flow.sub_queues)
    # Earlier rules do so if a waiter outside the lines has children or tasks with steps.
    return state.ready.started > 0 and any(map(_has_started_work, limiter.unsorted))


def _has_started_work(waiter: Waiter) -> bool:
    partition = waiter.offered_in().partition if isinstance(waiter, TaskList) else waiter
    assert isinstance(partition, QueuePartition), (
        "only partitions, lanes and sub-queues have limiters"
    )
    return partition.started_priority is not None and partition.count > 0


def _update(state: State, limiter: Limiter, waiters: Iterable[Waiter]) -> None:
    for waiter in limiter.update(waiters, state.flow.now_ms):
        _mark_for_scheduler(state, waiter)


def _mark_for_scheduler(state: State, waiter: Waiter) -> None:
    """Make the next scheduler pass consider the tasks that a limit was blocking."""
    groups = state.groups
    if isinstance(waiter, QueuePartition):
        # Ignore an empty partition. Snapshots omit empty partitions, so a node that has loaded a
        # snapshot would otherwise schedule differently.
        if waiter.count:
            groups.mark_partition(waiter, state.ready)
        return
    assert isinstance(waiter, TaskList), "only partitions, lanes and sub-queues have limiters"
    groups.mark_sub_queue(waiter.offered_in(), state.ready)
