"""Tracks how many units of each limit are in use. A task holds its units while it is leased."""

from __future__ import annotations

from quorate.cluster.state_machine.flow_control.savings import SAVINGS_FROM
from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.sub_queues import Head, QueuePartition
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.state import State


def take(state: State, task: Task) -> None:
    """Count a newly leased task against its limits.

    Call this before the task is removed from its sub-queue.
    """
    spec = task.spec
    queue = spec.queue_record
    if queue.tenants is not None:
        is_suspect = task.run is not None and task.run.is_suspect
        queue.tenants.serve(spec.tenant, is_suspect=is_suspect)
    if queue.shares.weighted:
        queue.served = queue.shares.serve(queue.served, queue.settings.weight)
    if not spec.has_limiters:
        return
    flow = state.flow
    if spec.limits:
        flow.note_unknown(task.id, spec)
    for limiter, share in flow.limiters_of(spec):
        if state.machine_version >= SAVINGS_FROM:
            limiter.last_sort_key = task.sort_key
        if limiter.take(share, flow.now_ms):
            reopen(state, limiter)


def give(state: State, spec: SharedSpec) -> None:
    """Free the units that a task used, because its lease has ended."""
    for limiter, share in state.flow.limiters_of(spec):
        if not limiter.give(share):
            continue
        if state.ready.suspects:
            # Suspects (tasks whose worker was lost) get the freed units first. Otherwise ordinary
            # tasks would starve them.
            state.flow.postponed[limiter] = None
        else:
            reopen(state, limiter)


def count(state: State, spec: SharedSpec) -> None:
    """Count a run against its concurrency limits without starting it, such as in a snapshot."""
    for limiter, share in state.flow.limiters_of(spec):
        limiter.used += share
        reopen(state, limiter)


def is_free(state: State, spec: SharedSpec) -> bool:
    """Whether all concurrency and rate limits allow a task of this *spec* to start now."""
    return all(
        limiter.admits(share, state.flow.now_ms) for limiter, share in state.flow.limiters_of(spec)
    )


def reopen(state: State, limiter: Limiter) -> None:
    """Open or close a limiter after a change. If it opens, its waiting tasks can start."""
    for waiter in limiter.update(state.flow.now_ms):
        _show(state, waiter)
    state.flow.settle(limiter)


def reopen_postponed(state: State) -> None:
    """Reopen the limiters in `FlowControl.postponed`.

    Suspects (tasks whose worker was lost) have had the first chance to take the freed units.
    Ordinary tasks may now take the rest.
    """
    while state.flow.postponed:
        limiter, _ = state.flow.postponed.popitem()
        reopen(state, limiter)


def _show(state: State, waiter: Waiter) -> None:
    """Make the next scheduler pass consider the tasks that a limit was blocking."""
    groups = state.groups
    if isinstance(waiter, QueuePartition):
        # Ignore an empty partition. Snapshots omit empty partitions, so a node that has loaded a
        # snapshot would otherwise schedule differently.
        if waiter.count:
            groups.look_at_all(waiter, state.ready)
        return
    assert isinstance(waiter, Head), "only partitions, lanes and sub-queues have limiters"
    groups.look_at(waiter.offered_in(), state.ready)
