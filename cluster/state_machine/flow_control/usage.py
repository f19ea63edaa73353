"""Tracks how many units of each limit are in use. A task holds its units while it is leased."""

from __future__ import annotations

from quorate.cluster.state_machine.flow_control.savings import SAVINGS_FROM
from quorate.cluster.state_machine.records.gates import Gate, Waiter
from quorate.cluster.state_machine.records.sub_queues import Head, QueuePartition
from quorate.cluster.state_machine.records.tasks import SharedKind, Task
from quorate.cluster.state_machine.state import State


def take(state: State, task: Task) -> None:
    """Count a newly leased task against its limits.

    Call this before the task is removed from its sub-queue.
    """
    kind = task.kind
    home = kind.home
    if home.tenants is not None:
        is_suspect = task.run is not None and task.run.is_suspect
        home.tenants.serve(kind.tenant, is_suspect=is_suspect)
    if home.turns.weighted:
        home.served = home.turns.serve(home.served, home.settings.weight)
    if not kind.has_gates:
        return
    flow = state.flow
    for gate, share in flow.gates_of(kind):
        if state.machine_version >= SAVINGS_FROM:
            gate.last_turn = task.turn
        if gate.take(share, flow.now_ms):
            reopen(state, gate)


def give(state: State, kind: SharedKind) -> None:
    """Free the units that a task used, because its lease has ended."""
    for gate, share in state.flow.gates_of(kind):
        if not gate.give(share):
            continue
        if state.ready.suspects:
            # Suspects (tasks whose worker was lost) get the freed units first. Otherwise ordinary
            # tasks would starve them.
            state.flow.postponed[gate] = None
        else:
            reopen(state, gate)


def count(state: State, kind: SharedKind) -> None:
    """Count a run against its concurrency limits without starting it, such as in a snapshot."""
    for gate, share in state.flow.gates_of(kind):
        gate.used += share
        reopen(state, gate)


def is_free(state: State, kind: SharedKind) -> bool:
    """Whether all concurrency and rate limits allow a task of this *kind* to start now."""
    return all(gate.admits(share, state.flow.now_ms) for gate, share in state.flow.gates_of(kind))


def reopen(state: State, gate: Gate) -> None:
    """Open or close a gate after a change. If it opens, the tasks that waited for it can start."""
    for waiter in gate.update(state.flow.now_ms):
        _show(state, waiter)
    state.flow.settle(gate)


def reopen_postponed(state: State) -> None:
    """Reopen the gates in `FlowControl.postponed`.

    Suspects (tasks whose worker was lost) have had the first chance to take the freed units.
    Ordinary tasks may now take the rest.
    """
    while state.flow.postponed:
        gate, _ = state.flow.postponed.popitem()
        reopen(state, gate)


def _show(state: State, waiter: Waiter) -> None:
    """Make the next scheduler pass consider the tasks that a limit was blocking."""
    groups = state.groups
    if isinstance(waiter, QueuePartition):
        # Ignore an empty partition. Snapshots omit empty partitions, so a node that has loaded a
        # snapshot would otherwise schedule differently.
        if waiter.count:
            groups.look_again(each for each in waiter.groups if each.available.first is not None)
        return
    assert isinstance(waiter, Head), "only partitions, lanes and sub-queues have gates"
    groups.look_at(waiter.offered_in())
