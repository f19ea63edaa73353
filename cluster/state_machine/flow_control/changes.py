"""Executes requests to change limits and the settings of queues."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    SetLimit,
    SetQueue,
    SettingsChanged,
)
from quorate.cluster.state_machine.model import PROCESSING
from quorate.cluster.state_machine.records.gates import Gate
from quorate.cluster.state_machine.records.limit_registry import (
    Limit,
    LimitKey,
    Limits,
    tenant_gate,
)
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.records.sub_queues import Head, LimitedSubQueue, SubQueue
from quorate.cluster.state_machine.records.tasks import SharedKind
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import (
    all_queues,
    of_queue,
)
from quorate.cluster.state_machine.state import State

FLOW_CONTROL_FROM = 3  # The first state machine version with limits, tenants and keys.
LIMITS_MAX = 10_000  # The maximum number of limits across all namespaces.
SET_QUEUES_MAX = 10_000  # How many queues of a namespace may have settings.


@handles(
    SetQueue, code=32, since=FLOW_CONTROL_FROM, traffic=UPKEEP, scope=of_queue, describe=all_fields
)
def set_queue(state: State, command: SetQueue) -> SettingsChanged | Refused:
    """Replace a queue's settings, and lease the tasks that may start now.

    Refused: UPGRADE_PENDING before state machine version 3; QUEUES_FULL when too many queues have
    settings.
    """
    if state.machine_version < FLOW_CONTROL_FROM:
        return _too_early(state)
    queues = state.open_space(command.namespace).queues
    known = queues.by_name.get(command.queue)
    before = NO_SETTINGS if known is None else known.settings
    if before == command.settings:
        return SettingsChanged(command.queue, is_duplicate=True)
    if before == NO_SETTINGS and queues.with_settings >= SET_QUEUES_MAX:
        return Refused(
            Refusal.QUEUES_FULL,
            f"{SET_QUEUES_MAX} queues have settings, which is the limit: reset some",
            ("settings_full", SET_QUEUES_MAX),
        )

    queue = queues.open(command.queue)
    queues.set_settings(queue, command.settings)
    limit_queue(state, command.namespace, queue)
    state.happened_to_cluster("queue_changed", queue=queue.name)
    queues.close_if_idle(queue)
    return SettingsChanged(command.queue, is_new=before == NO_SETTINGS)


@handles(
    SetLimit,
    code=33,
    since=FLOW_CONTROL_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def set_limit(state: State, command: SetLimit) -> SettingsChanged | Refused:
    """Create or replace a limit, and lease the tasks that may start now.

    Refused: UPGRADE_PENDING before state machine version 3; LIMITS_FULL when there are too many
    limits.
    """
    if state.machine_version < FLOW_CONTROL_FROM:
        return _too_early(state)
    flow = state.flow
    key = (command.namespace, command.name)
    known = flow.by_key.get(key)
    if known is not None and known.settings == command.settings:
        return SettingsChanged(command.name, is_duplicate=True)
    if known is None and len(flow.by_key) >= LIMITS_MAX:
        return Refused(
            Refusal.LIMITS_FULL,
            f"a cluster can have at most {LIMITS_MAX} named limits: delete one first",
            ("limits_full", LIMITS_MAX),
        )

    if known is not None:
        flow.remove(known)
    limit = Limit(key, command.settings)
    flow.add(limit)
    if known is not None and known.settings.per_tenant == limit.settings.per_tenant:
        _keep_rates(state, known.gates, limit.gate)
    for kind in _running(state, command.namespace):
        for name, share in kind.limits:
            if name == command.name:
                _count(state, limit.gate(kind.tenant), share)
    _ask_again(state, key)
    state.happened_to_cluster("limit_changed", error=f"limit {command.name}")
    return SettingsChanged(command.name, is_new=known is None)


@handles(
    DeleteLimit,
    code=34,
    since=FLOW_CONTROL_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def delete_limit(state: State, command: DeleteLimit) -> SettingsChanged | Refused:
    """Delete a limit, and lease the tasks that may start now."""
    key = (command.namespace, command.name)
    limit = state.flow.by_key.get(key)
    if limit is None:
        return Refused(
            Refusal.LIMIT_UNKNOWN,
            f"there is no limit {command.name}",
            ("limit_unknown", command.name),
        )
    state.flow.remove(limit)
    _ask_again(state, key)
    state.happened_to_cluster("limit_deleted", error=f"limit {command.name}")
    return SettingsChanged(command.name)


def limit_queue(state: State, namespace: str, queue: Queue) -> None:
    """Rebuild the gates that enforce a queue's own limits and its per-tenant limits."""
    settings, former, former_of_tenants = queue.settings, queue.gate, queue.tenant_gates or {}
    state.flow.retire([*([] if former is None else [former]), *former_of_tenants.values()])
    queue.gate = queue.tenant_gates = None
    if settings.max_concurrency is not None or settings.rate is not None:
        key = ("queue", namespace, queue.name, "")
        queue.gate = Gate(key, settings.max_concurrency, settings.rate)
        queue.gate.used = queue.by_status[PROCESSING] + queue.overruns
        if former is not None:
            queue.gate.remember(former, state.flow.now_ms)
    if settings.tenant_concurrency is not None or settings.tenant_rate is not None:
        queue.tenant_gates = {}
        _keep_rates(state, former_of_tenants, lambda tenant: tenant_gate(namespace, queue, tenant))
        for kind in _running(state, namespace):
            if kind.home is queue:
                _count(state, tenant_gate(namespace, queue, kind.tenant), 1)
    for partition in state.ready.by_queue.get((namespace, queue.name), ()):
        state.flow.attach(partition, () if queue.gate is None else ((queue.gate, 1),))
        for sub_queue in partition.every():
            _wait_anew(state, namespace, sub_queue)
    state.groups.look_again(state.groups.by_queue.get((namespace, queue.name), ()))


def _keep_rates(
    state: State, former: Mapping[str | None, Gate], gate_of: Callable[[str | None], Gate]
) -> None:
    """Copy the rate limiter state to the new gates, so that recent task starts still count."""
    for tenant, gate in former.items():
        new = gate_of(tenant)
        new.remember(gate, state.flow.now_ms)
        state.flow.settle(new)


def _count(state: State, gate: Gate, share: int) -> None:
    gate.used += share
    state.flow.settle(gate)


def _running(state: State, namespace: str) -> Iterator[SharedKind]:
    """Yield the `SharedKind` record of each run that uses units: leased, or timed out."""
    space = state.space(namespace)
    for worker in space.workers.values():
        for task_id in worker.leases.values():
            yield space.tasks[task_id].kind
        for overrun in state.flow.overruns.of_worker(worker.number):
            yield overrun.kind


def _ask_again(state: State, key: LimitKey) -> None:
    """Update the gates of all waiting tasks that use the limit *key*."""
    for sub_queue in state.flow.sub_queues.get(key, ()):
        _wait_anew(state, key[0], sub_queue)
        state.groups.look_at(sub_queue)


def _wait_anew(state: State, namespace: str, sub_queue: SubQueue) -> None:
    """Attach a sub-queue to the gates of the limits that currently apply to it."""
    flow = state.flow
    lanes: Iterable[Head] = (sub_queue,)
    limits: Limits = ()
    if isinstance(sub_queue, LimitedSubQueue):
        lanes, limits = sub_queue.lanes.values(), sub_queue.limits
        flow.attach(sub_queue, flow.shared_gates(namespace, limits))
    for lane in lanes:
        flow.attach(lane, flow.tenant_gates(namespace, lane.home, lane.tenant, limits))
        lane.refresh()
    sub_queue.refresh()


def _too_early(state: State) -> Refused:
    return Refused(
        Refusal.UPGRADE_PENDING,
        f"the cluster uses version {state.machine_version} of its rules; limits need "
        f"version {FLOW_CONTROL_FROM}",
        ("early_limit", state.machine_version),
    )
