"""Flow control in snapshots: limits, the settings of queues, and fair scheduling counters.

The current usage of each limit is not stored. The reader recomputes it from the running tasks.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import fields
from operator import attrgetter
from typing import Any

from quorate.cluster.state_machine.flow_control.changes import limit_queue
from quorate.cluster.state_machine.model import SharedKind
from quorate.cluster.state_machine.new_task import Kind, values_of_kind
from quorate.cluster.state_machine.records.gates import Gate
from quorate.cluster.state_machine.records.limit_registry import Limit, tenant_gate
from quorate.cluster.state_machine.records.overrun_records import Overrun
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, LimitSettings, QueueSettings
from quorate.cluster.state_machine.records.shares import Tenant, Tenants
from quorate.cluster.state_machine.records.unique_tasks import Submission
from quorate.cluster.state_machine.state import Space, State
from quorate.cluster.state_machine.tasks import overruns

Row = tuple[Any, ...]

_overrun_values = attrgetter(*[field.name for field in fields(Overrun)[1:]])


def limits(state: State) -> Iterator[Row]:
    """Each limit with its settings."""
    for limit in state.flow.listing:
        yield *limit.key, limit.settings


def load_limits(state: State, *rows: Row) -> None:
    """Load what `limits` yielded."""
    for namespace, name, settings in rows:
        state.flow.add(Limit((namespace, name), LimitSettings.of_plain(settings)))


def limit_rates(state: State) -> Iterator[Row]:
    """The rate limiter state of each limit, which determines when the next task may start."""
    for limit in state.flow.listing:
        for tenant, free_from in _rates(state, limit.gates):
            yield *limit.key, tenant, free_from


def load_limit_rates(state: State, *rows: Row) -> None:
    """Load what `limit_rates` yielded."""
    for namespace, name, tenant, free_from in rows:
        gate = state.flow.by_key[namespace, name].gate(tenant)
        gate.free_from = free_from
        state.flow.settle(gate)


def queues(state: State, space: Space) -> Iterator[Row]:
    """Each queue's settings and fair scheduling counters, unless it has neither."""
    clock = space.queues.turns.clock
    for queue in space.queues:
        if clock or queue.settings != NO_SETTINGS:
            rates = _rates(state, {} if queue.gate is None else {None: queue.gate})
            free_from = sum(free_from for _, free_from in rates)
            yield queue.name, queue.settings, clock, queue.served, free_from


def load_queues(state: State, namespace: str, *rows: Row) -> None:
    """Load what `queues` yielded."""
    there = state.spaces[namespace].queues
    for name, settings, clock, served, free_from in rows:
        queue = there.open(name)
        there.turns.clock = clock
        queue.served = served
        there.set_settings(queue, QueueSettings.of_plain(settings))
        limit_queue(state, namespace, queue)
        if queue.gate is not None:
            queue.gate.free_from = free_from
            state.flow.settle(queue.gate)


def tenants(space: Space) -> Iterator[Row]:
    """The tenants of each queue, with their fair scheduling counters."""
    for queue in space.queues:
        if queue.tenants is not None:
            clock = queue.tenants.clock, queue.tenants.starts
            for name, tenant in sorted(queue.tenants.by_name.items(), key=_by_tenant):
                yield queue.name, clock, name, tenant.served, tenant.since


def load_tenants(state: State, namespace: str, *rows: Row) -> None:
    """Load what `tenants` yielded. The tenants' tasks are loaded later."""
    for queue_name, clock, name, *counters in rows:
        queue = state.spaces[namespace].queues.open(queue_name)
        if queue.tenants is None:
            queue.tenants = Tenants(queue.tenant_weights)
            queue.tenants.clock, queue.tenants.starts = clock
        queue.tenants.by_name[name] = Tenant(*counters)


def tenant_rates(state: State, space: Space) -> Iterator[Row]:
    """The rate limiter state of each tenant, which determines when its next task may start."""
    for queue in space.queues:
        for tenant, free_from in _rates(state, queue.tenant_gates or {}):
            yield queue.name, tenant, free_from


def load_tenant_rates(state: State, namespace: str, *rows: Row) -> None:
    """Load what `tenant_rates` yielded."""
    for name, tenant, free_from in rows:
        gate = tenant_gate(namespace, state.spaces[namespace].queues.open(name), tenant)
        gate.free_from = free_from
        state.flow.settle(gate)


def last_turns(state: State) -> Iterator[Row]:
    """For each gate, the sort key of the task that started last."""
    groups = [limit.gates for limit in state.flow.listing]
    for space in state.spaces.values():
        for queue in space.queues:
            groups += [{} if queue.gate is None else {None: queue.gate}, queue.tenant_gates or {}]
    for gates in groups:
        for _, gate in sorted(gates.items(), key=_by_tenant):
            if gate.last_turn is not None:
                yield gate.key, gate.last_turn


def load_last_turns(state: State, *rows: Row) -> None:
    """Load what `last_turns` yielded. Tasks must be loaded first: they keep tenants' gates."""
    for (scope, namespace, name, tenant), turn in rows:
        if scope == "limit":
            gate = state.flow.by_key[namespace, name].gate(tenant or None)
        else:
            queue = state.spaces[namespace].queues.by_name[name]
            shared = queue.gate if scope == "queue" else None
            gate = shared or tenant_gate(namespace, queue, tenant or None)
        gate.last_turn = turn


def overruns_of(state: State, space: Space) -> Iterator[Row]:
    """The namespace's runs that have timed out but may go on."""
    for each in state.flow.overruns.by_deadline:
        if each.kind.space is space:
            yield values_of_kind(each.kind.plain), *_overrun_values(each)


def load_overruns(state: State, namespace: str, *rows: Row) -> None:
    """Load what `overruns_of` yielded, before the tasks that the overruns hold back."""
    space = state.spaces[namespace]
    for values, *rest in rows:
        plain = Kind.of_plain(values)
        # The record is not shared, because no task of this kind need exist any more.
        kind = SharedKind(plain, space, space.queues.open(plain.queue))
        overruns.enter(state, Overrun(kind, *rest))


def load_submissions(state: State, *rows: Row) -> None:
    """Load the recent submissions of unique tasks."""
    for key, *values in rows:
        state.unique_tasks.remember(Submission(key, *values))


def _rates(state: State, gates: dict[str | None, Gate]) -> Iterator[tuple[str | None, int]]:
    """Yield `(tenant, free_from)` for each gate whose rate limiter is not idle.

    A rate limiter is idle when earlier task starts no longer count against it.
    """
    for tenant, gate in sorted(gates.items(), key=_by_tenant):
        if gate.idle_from_ms() > state.flow.now_ms:
            yield tenant, gate.free_from


def _by_tenant(item: tuple[str | None, object]) -> str:
    """Sort gates by tenant name, because their insertion order differs between nodes."""
    return item[0] or ""
