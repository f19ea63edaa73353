"""Flow control as parts of the state: limits, the settings of queues, fair scheduling counters.

The current usage of each limit is not in a snapshot. It is recomputed from the running tasks.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.flow_control.changes import limit_queue
from quorate.cluster.state_machine.flow_control.invariants import check
from quorate.cluster.state_machine.parts import (
    Loading,
    NamespaceSection,
    Part,
    Row,
    Section,
    batches,
)
from quorate.cluster.state_machine.records.gates import Gate
from quorate.cluster.state_machine.records.limit_registry import FlowControl, Limit, tenant_gate
from quorate.cluster.state_machine.records.namespaces import Space
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, LimitSettings, QueueSettings
from quorate.cluster.state_machine.records.shares import Tenant, Tenants
from quorate.cluster.state_machine.state import State


def _limits(state: State) -> Iterator[Row]:
    """Each limit with its settings."""
    for limit in state.flow.listing:
        yield *limit.key, limit.settings


def _load_limits(loading: Loading, *rows: Row) -> None:
    for namespace, name, settings in rows:
        loading.state.flow.add(Limit((namespace, name), LimitSettings.of_plain(settings)))


def _limit_rates(state: State) -> Iterator[Row]:
    """The rate limiter state of each limit, which determines when the next task may start."""
    for limit in state.flow.listing:
        for tenant, free_from in _rates(state, limit.gates):
            yield *limit.key, tenant, free_from


def _load_limit_rates(loading: Loading, *rows: Row) -> None:
    state = loading.state
    for namespace, name, tenant, free_from in rows:
        gate = state.flow.by_key[namespace, name].gate(tenant)
        gate.free_from = free_from
        state.flow.settle(gate)


def _queues(state: State, space: Space) -> Iterator[Row]:
    """Each queue's settings and fair scheduling counters, unless it has neither."""
    clock = space.queues.turns.clock
    for queue in space.queues:
        if clock or queue.settings != NO_SETTINGS:
            rates = _rates(state, {} if queue.gate is None else {None: queue.gate})
            free_from = sum(free_from for _, free_from in rates)
            yield queue.name, queue.settings, clock, queue.served, free_from


def _load_queues(loading: Loading, *rows: Row) -> None:
    state = loading.state
    there = loading.space.queues
    for name, settings, clock, served, free_from in rows:
        queue = there.open(name)
        there.turns.clock = clock
        queue.served = served
        there.set_settings(queue, QueueSettings.of_plain(settings))
        limit_queue(state, loading.namespace, queue)
        if queue.gate is not None:
            queue.gate.free_from = free_from
            state.flow.settle(queue.gate)


def _tenants(space: Space) -> Iterator[Row]:
    """The tenants of each queue, with their fair scheduling counters."""
    for queue in space.queues:
        if queue.tenants is not None:
            clock = queue.tenants.clock, queue.tenants.starts
            for name, tenant in sorted(queue.tenants.by_name.items(), key=_by_tenant):
                yield queue.name, clock, name, tenant.served, tenant.since


def _load_tenants(loading: Loading, *rows: Row) -> None:
    """The tenants' tasks are loaded later."""
    for queue_name, clock, name, *counters in rows:
        queue = loading.space.queues.open(queue_name)
        if queue.tenants is None:
            queue.tenants = Tenants(queue.tenant_weights)
            queue.tenants.clock, queue.tenants.starts = clock
        queue.tenants.by_name[name] = Tenant(*counters)


def _tenant_rates(state: State, space: Space) -> Iterator[Row]:
    """The rate limiter state of each tenant, which determines when its next task may start."""
    for queue in space.queues:
        for tenant, free_from in _rates(state, queue.tenant_gates or {}):
            yield queue.name, tenant, free_from


def _load_tenant_rates(loading: Loading, *rows: Row) -> None:
    state = loading.state
    for name, tenant, free_from in rows:
        gate = tenant_gate(loading.namespace, loading.space.queues.open(name), tenant)
        gate.free_from = free_from
        state.flow.settle(gate)


def _last_turns(state: State) -> Iterator[Row]:
    """For each gate, the sort key of the task that started last."""
    groups = [limit.gates for limit in state.flow.listing]
    for space in state.spaces.values():
        for queue in space.queues:
            groups += [{} if queue.gate is None else {None: queue.gate}, queue.tenant_gates or {}]
    for gates in groups:
        for _, gate in sorted(gates.items(), key=_by_tenant):
            if gate.last_turn is not None:
                yield gate.key, gate.last_turn


def _load_last_turns(loading: Loading, *rows: Row) -> None:
    """Tasks must be loaded first: they keep tenants' gates."""
    state = loading.state
    for (scope, namespace, name, tenant), turn in rows:
        if scope == "limit":
            gate = state.flow.by_key[namespace, name].gate(tenant or None)
        else:
            queue = state.spaces[namespace].queues.by_name[name]
            shared = queue.gate if scope == "queue" else None
            gate = shared or tenant_gate(namespace, queue, tenant or None)
        gate.last_turn = turn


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


def _free(state: State) -> Iterator[None]:
    for space in state.spaces.values():
        for queue in space.queues:
            queue.tenants = queue.gate = queue.tenant_gates = None
    state.flow = state.ready.flow = FlowControl()
    yield


LIMITS = Part(
    records=None,
    sections=(
        Section(
            "limits", lambda state: batches(_limits(state)), _load_limits, is_before_tasks=True
        ),
        Section(
            "limit_rates",
            lambda state: batches(_limit_rates(state)),
            _load_limit_rates,
            is_before_tasks=True,
        ),
        NamespaceSection(
            "queues", lambda state, space: batches(_queues(state, space)), _load_queues
        ),
        NamespaceSection(
            "tenant_rates",
            lambda state, space: batches(_tenant_rates(state, space)),
            _load_tenant_rates,
        ),
        NamespaceSection("tenants", lambda _, space: batches(_tenants(space)), _load_tenants),
    ),
    free=_free,
    check=check,
    bytes_used=None,
)
# What `savings.py` remembers. It is stored in the gates.
SAVINGS = Part(
    records=None,
    sections=(Section("last_turns", lambda state: batches(_last_turns(state)), _load_last_turns),),
    free=None,
    check=None,
    bytes_used=None,
)
