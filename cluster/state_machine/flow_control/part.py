"""Flow control as parts of the state: limits, the settings of queues, fair scheduling counters.

The current usage of each limit is not in a snapshot. It is recomputed from the running tasks.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.rule_versions import MISSING_LIMITS_FROM, ROUND_ROBIN_FROM
from quorate.cluster.state_machine.flow_control.changes import hold_for_missing, limit_queue
from quorate.cluster.state_machine.parts import (
    Loading,
    Part,
    Row,
    Section,
    TablesSection,
    batches,
    packed_size,
)
from quorate.cluster.state_machine.records.limit_registry import FlowControl, Limit, tenant_limiter
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, LimitSettings, QueueSettings
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.turns import Tenant, Tenants
from quorate.cluster.state_machine.state import State


def _limit_rows(state: State) -> Iterator[Row]:
    """Each limit with its settings."""
    for limit in state.flow.listing:
        yield DEFAULT_NAMESPACE, limit.name, limit.settings


def _load_limits(loading: Loading, *rows: Row) -> None:
    for _, name, settings in rows:
        loading.state.flow.add(Limit(name, LimitSettings.of_plain(settings)))


def _limit_rate_rows(state: State) -> Iterator[Row]:
    """The rate state of each limit, which determines when the next task may start."""
    for limit in state.flow.listing:
        for tenant, free_from in _busy_rates(state, limit.limiters):
            yield DEFAULT_NAMESPACE, limit.name, tenant, free_from


def _load_limit_rates(loading: Loading, *rows: Row) -> None:
    state = loading.state
    for _, name, tenant, free_from in rows:
        limiter = state.flow.by_key[name].limiter(tenant)
        limiter.free_from = free_from
        state.flow.settle(limiter)


def _line_rows(state: State) -> Iterator[Row]:
    """The limiters that have given functions (workflow steps) a turn to start in the future."""
    for limit in state.flow.listing:
        for tenant, limiter in sorted(limit.limiters.items(), key=_by_tenant):
            if limiter.line_ms() > state.flow.now_ms:
                yield limit.name, tenant, limiter.line_until, limiter.line_gaps


def _load_lines(loading: Loading, *rows: Row) -> None:
    flow = loading.state.flow
    for name, tenant, line_until, line_gaps in rows:
        limiter = flow.by_key[name].limiter(tenant)
        limiter.line_until, limiter.line_gaps = line_until, line_gaps
        flow.settle(limiter)


def _queue_rows(state: State, tables: Tables) -> Iterator[Row]:
    """Each queue's settings and fair scheduling counters, unless it has neither."""
    clock = tables.queues.turns.clock
    if clock and not tables.queues.by_name and state.machine_version >= ROUND_ROBIN_FROM:
        yield None, None, clock, 0, 0  # There is no queue whose row could store the clock.
    for queue in tables.queues:
        if clock or queue.settings != NO_SETTINGS:
            rates = _busy_rates(state, {} if queue.limiter is None else {None: queue.limiter})
            free_from = sum(free_from for _, free_from in rates)  # The only rate's, or 0 if idle.
            yield queue.name, queue.settings, clock, queue.served, free_from


def _load_queues(loading: Loading, *rows: Row) -> None:
    state = loading.state
    queues = state.tables.queues
    for name, settings, clock, served, free_from in rows:
        queues.turns.clock = clock
        if name is None:
            continue
        queue = queues.open(name)
        queue.served = served
        queues.set_settings(queue, QueueSettings.of_plain(settings))
        limit_queue(state, queue)
        if queue.limiter is not None:
            queue.limiter.free_from = free_from
            state.flow.settle(queue.limiter)


def _tenant_rows(tables: Tables) -> Iterator[Row]:
    """The tenants of each queue, with their fair scheduling counters."""
    for queue in tables.queues:
        if queue.tenants is not None:
            clock = queue.tenants.clock, queue.tenants.starts
            for name, tenant in sorted(queue.tenants.by_name.items(), key=_by_tenant):
                yield queue.name, clock, name, tenant.served, tenant.since


def _load_tenants(loading: Loading, *rows: Row) -> None:
    """The tenants' tasks are loaded later."""
    for queue_name, clock, name, *counters in rows:
        queue = loading.state.tables.queues.open(queue_name)
        if queue.tenants is None:
            queue.tenants = Tenants(queue.tenant_weights)
            queue.tenants.clock, queue.tenants.starts = clock
        queue.tenants.by_name[name] = Tenant(*counters)


def _tenant_rate_rows(state: State, tables: Tables) -> Iterator[Row]:
    """The rate state of each tenant, which determines when its next task may start."""
    for queue in tables.queues:
        for tenant, free_from in _busy_rates(state, queue.tenant_limiters or {}):
            yield queue.name, tenant, free_from


def _load_tenant_rates(loading: Loading, *rows: Row) -> None:
    state = loading.state
    for name, tenant, free_from in rows:
        limiter = tenant_limiter(state.tables.queues.open(name), tenant)
        limiter.free_from = free_from
        state.flow.settle(limiter)


def _last_sort_keys(state: State) -> Iterator[Row]:
    """For each limiter, the sort key of the task that started last."""
    groups = [limit.limiters for limit in state.flow.listing]
    for queue in state.tables.queues:
        groups += [
            {} if queue.limiter is None else {None: queue.limiter},
            queue.tenant_limiters or {},
        ]
    for limiters in groups:
        for _, limiter in sorted(limiters.items(), key=_by_tenant):
            if limiter.last_sort_key is not None:
                scope, *names = limiter.key
                yield (scope, DEFAULT_NAMESPACE, *names), limiter.last_sort_key


def _load_last_sort_keys(loading: Loading, *rows: Row) -> None:
    """Tasks must be loaded first, because a tenant's limiter is stored only while it is in use."""
    state = loading.state
    for (scope, _, name, tenant), sort_key in rows:
        if scope == "limit":
            limiter = state.flow.by_key[name].limiter(tenant or None)
        else:
            queue = state.tables.queues.by_name[name]
            shared = queue.limiter if scope == "queue" else None
            limiter = shared or tenant_limiter(queue, tenant or None)
        limiter.last_sort_key = sort_key


def _busy_rates(
    state: State, limiters: dict[str | None, Limiter]
) -> Iterator[tuple[str | None, int]]:
    """Yield `(tenant, free_from)` for each limiter whose rate is not idle.

    A rate is idle when earlier task starts no longer count against it.
    """
    for tenant, limiter in sorted(limiters.items(), key=_by_tenant):
        if limiter.idle_from_ms() > state.flow.now_ms:
            yield tenant, limiter.free_from


def _by_tenant(item: tuple[str | None, object]) -> str:
    """Sort limiters by tenant name, because their insertion order differs between nodes."""
    return item[0] or ""


def _loaded(loading: Loading) -> None:
    if loading.state.machine_version >= MISSING_LIMITS_FROM:
        hold_for_missing(loading.state)


def _free(state: State) -> Iterator[None]:
    for queue in state.tables.queues:
        (queue.tenant_limiters or {}).clear()  # Each limiter refers to this dict.
        queue.tenants = queue.limiter = queue.tenant_limiters = None
    for limit in state.flow.by_key.values():
        limit.limiters.clear()
    state.flow = state.ready.flow = FlowControl()
    yield


LIMITS = Part(
    records=None,
    sections=(
        Section(
            "limits", lambda state: batches(_limit_rows(state)), _load_limits, is_before_tasks=True
        ),
        Section(
            "limit_rates",
            lambda state: batches(_limit_rate_rows(state)),
            _load_limit_rates,
            is_before_tasks=True,
        ),
        Section("limit_lines", lambda state: batches(_line_rows(state)), _load_lines),
        TablesSection(
            "queues",
            lambda state, tables: batches(_queue_rows(state, tables), packed_size),
            _load_queues,
        ),
        TablesSection(
            "tenant_rates",
            lambda state, tables: batches(_tenant_rate_rows(state, tables)),
            _load_tenant_rates,
        ),
        TablesSection("tenants", lambda _, tables: batches(_tenant_rows(tables)), _load_tenants),
    ),
    loaded=_loaded,
    free=_free,
)
# `Limiter.last_sort_key`, by which `savings.py` finds out whether a task was overtaken.
SAVINGS = Part(
    records=None,
    sections=(
        Section("last_turns", lambda state: batches(_last_sort_keys(state)), _load_last_sort_keys),
    ),
    free=None,
)
