"""Executes requests to change limits and the settings of queues."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from quorate.base.values.rule_versions import (
    DECLARATIONS_FROM,
    FLOW_CONTROL_FROM,
    MISSING_LIMITS_FROM,
    OWNERS_FROM,
)
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.flow_control import merging, pauses
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    SetLimit,
    SetQueue,
    SettingsChanged,
    unknown_limit,
)
from quorate.cluster.state_machine.model import PROCESSING, WAITING
from quorate.cluster.state_machine.owners.records import (
    Declarations,
    Owners,
    claim,
    described,
    fenced,
)
from quorate.cluster.state_machine.records.limit_registry import Limit, tenant_limiter
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.sub_queues import (
    LimitedSubQueue,
    SubQueue,
    TaskList,
)
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, LimitSettings
from quorate.cluster.state_machine.records.tasks import SharedSpec
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues, of_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Workflows

LIMITS_MAX = 10_000  # The maximum number of limits.
SET_QUEUES_MAX = 10_000  # How many queues may have settings.
RESET_QUEUES_MAX = 1_000  # Of how many the cluster remembers that they have had some.


@handles(
    SetQueue, code=32, since=FLOW_CONTROL_FROM, traffic=UPKEEP, scope=of_queue, describe=all_fields
)
def set_queue(state: State, command: SetQueue) -> SettingsChanged | Refused:
    """Replace a queue's settings, and lease the tasks that may start now.

    Refused: UPGRADE_PENDING before state machine version 3; QUEUES_FULL when too many queues have
    settings; and any refusal of `merging` or of `claim` (`owners/records.py`).
    """
    if state.machine_version < FLOW_CONTROL_FROM:
        return _limits_unavailable(state)
    if refused := fenced(state.tables.workers, command.worker_id):
        return refused
    queues = state.open_tables().queues
    existing = queues.by_name.get(command.queue)
    before = NO_SETTINGS if existing is None else existing.settings
    is_missing = before == NO_SETTINGS and command.queue not in state.of(Declarations).reset_queues
    if command.only_if_missing and not (is_missing or before.is_held):
        return SettingsChanged(command.queue, is_duplicate=True)
    settings = merging.of_queue(command, NO_SETTINGS if before.is_held else before)
    if isinstance(settings, Refused):
        return settings
    owners = claim(
        () if existing is None else existing.owners,
        command.owners,
        item=f"queue {command.queue}",
        is_change=before != settings,
        version=state.machine_version,
    )
    if isinstance(owners, Refused):
        return owners
    if before == settings:
        if existing is not None and before != NO_SETTINGS:
            set_owners(state, existing, owners)
        return SettingsChanged(command.queue, is_duplicate=True)
    if before == NO_SETTINGS and queues.with_settings >= SET_QUEUES_MAX:
        return Refused(
            Refusal.QUEUES_FULL,
            f"{SET_QUEUES_MAX} queues have settings, which is the limit: reset some",
            ("settings_full", SET_QUEUES_MAX),
        )

    queue = queues.open(command.queue)
    had_weights = queues.turns.weighted > 0
    queues.set_settings(queue, settings)
    if had_weights != (queues.turns.weighted > 0):
        _rebuild_lines(state)
    limit_queue(state, queue)
    state.emit_cluster_event("queue_changed", queue=queue.name)
    if settings == NO_SETTINGS:
        _note_reset(state, queue)
    else:
        set_owners(state, queue, owners)
    queues.close_if_idle(queue)
    return SettingsChanged(command.queue, is_new=before == NO_SETTINGS)


def _note_reset(state: State, queue: Queue) -> None:
    """Remember the queue, so that the restart of an old worker neither limits nor holds it."""
    queue.owners = ()  # There is nothing left to own.
    if state.machine_version >= DECLARATIONS_FROM:
        names = state.of(Declarations).reset_queues
        names[queue.name] = None
        if len(names) > RESET_QUEUES_MAX:
            del names[next(iter(names))]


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
    limits; and any refusal of `merging` or of `claim` (`owners/records.py`).
    """
    if state.machine_version < FLOW_CONTROL_FROM:
        return _limits_unavailable(state)
    if command.only_if_missing and state.machine_version < OWNERS_FROM:
        return too_early(state.machine_version, "an owner", OWNERS_FROM)
    if refused := fenced(state.tables.workers, command.worker_id):
        return refused
    existing = state.flow.by_key.get(command.name)
    if existing is not None and command.only_if_missing:
        return SettingsChanged(command.name, is_duplicate=True)
    settings = merging.of_limit(command, LimitSettings() if existing is None else existing.settings)
    if isinstance(settings, Refused):
        return settings
    owners = claim(
        () if existing is None else existing.owners,
        command.owners,
        item=f"limit {command.name}",
        is_change=existing is None or existing.settings != settings,
        version=state.machine_version,
    )
    if isinstance(owners, Refused):
        return owners
    reply = _replace_limit(state, command.name, settings, existing)
    if not isinstance(reply, Refused):
        set_owners(state, state.flow.by_key[command.name], owners)
    return reply


def set_owners(state: State, item: Limit | Queue, owners: Owners) -> None:
    """Replace the owners of a limit, or of a queue that has settings."""
    if owners == item.owners:
        return
    item.owners = owners
    if isinstance(item, Queue):
        text = described(f"queue {item.name}", owners)
        state.emit_cluster_event("owners_changed", queue=item.name, detail=text)
    else:
        state.emit_cluster_event("owners_changed", detail=described(f"limit {item.name}", owners))


def _replace_limit(
    state: State, name: str, settings: LimitSettings, existing: Limit | None
) -> SettingsChanged | Refused:
    flow = state.flow
    if existing is not None and existing.settings == settings:
        return SettingsChanged(name, is_duplicate=True)
    if existing is None and len(flow.by_key) >= LIMITS_MAX:
        return Refused(
            Refusal.LIMITS_FULL,
            f"a cluster can have at most {LIMITS_MAX} named limits: delete one first",
            ("limits_full", LIMITS_MAX),
        )

    limit = Limit(name, settings)
    if existing is not None:
        flow.remove(existing)
        limit.owners = existing.owners
    flow.add(limit)
    # Pauses and rates are kept by tenant, so they carry over only if `per_tenant` stays the same.
    if existing is not None and existing.settings.per_tenant == limit.settings.per_tenant:
        limit.pauses = existing.pauses
        _keep_rates(state, existing.limiters, limit.limiter)
    elif existing is not None:
        pauses.drop_all(state, existing)
    for spec in _running_specs(state):
        for used, units in spec.limits:
            if used == name:
                _count(state, limit.limiter(spec.tenant), units)
    _reattach_users(state, name)
    state.emit_cluster_event("limit_changed", detail=f"limit {name}")
    return SettingsChanged(name, is_new=existing is None)


@handles(
    DeleteLimit,
    code=34,
    since=FLOW_CONTROL_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def delete_limit(state: State, command: DeleteLimit) -> SettingsChanged | Refused:
    """Delete a limit. Refused: LIMIT_UNKNOWN; LIMIT_IN_USE."""
    limit = state.flow.by_key.get(command.name)
    if limit is None:
        return unknown_limit(command.name)
    if state.machine_version >= MISSING_LIMITS_FROM and _is_named(state, command.name):
        return Refused(
            Refusal.LIMIT_IN_USE,
            f"unfinished tasks name the limit {command.name}, and would wait for ever without it:"
            f" raise the limit, or delete it when they have ended. `quorate tasks --needs-limit"
            f" {command.name}` lists them",
        )
    state.flow.remove(limit)
    pauses.drop_all(state, limit)
    _reattach_users(state, command.name)
    state.emit_cluster_event("limit_deleted", detail=f"limit {command.name}")
    return SettingsChanged(command.name)


def hold_for_missing(state: State) -> None:
    """From now on, let tasks wait for the limits that do not exist."""
    state.flow.hold_for_missing()
    for name in [name for name in state.flow.sub_queues if name not in state.flow.by_key]:
        _reattach_users(state, name)


def _is_named(state: State, name: str) -> bool:
    """Whether an unfinished task names a limit, or a function that waits for its next attempt."""
    for step in state.of(Workflows).backoffs:
        if step.attempts is not None and name in dict(step.attempts.limits):
            return True
    specs = {spec: None for spec in state.specs.shared.values() if name in dict(spec.limits)}
    types = {spec.type: None for spec in specs}
    return any(
        task.spec in specs and not task.status.is_final
        for page in state.tables.listing.pages()
        if page.statuses[PROCESSING] or any(page.statuses[status] for status in WAITING)
        if not types.keys().isdisjoint(page.types)
        for task in page.tasks
    )


def limit_queue(state: State, queue: Queue) -> None:
    """Rebuild the limiters that enforce a queue's own limits and its per-tenant limits."""
    settings = queue.settings
    former = queue.limiter
    former_of_tenants = queue.tenant_limiters or {}
    retired = [] if former is None else [former]
    state.flow.retire([*retired, *former_of_tenants.values()])
    queue.limiter = queue.tenant_limiters = None
    if settings.max_concurrency is not None or settings.rate is not None:
        key = ("queue", queue.name, "")
        queue.limiter = Limiter(key, settings.max_concurrency, settings.rate)
        queue.limiter.used = queue.by_status[PROCESSING] + queue.overruns
        if former is not None:
            queue.limiter.remember(former, state.flow.now_ms)
            state.flow.settle(queue.limiter)
    if settings.tenant_concurrency is not None or settings.tenant_rate is not None:
        queue.tenant_limiters = {}
        _keep_rates(state, former_of_tenants, lambda tenant: tenant_limiter(queue, tenant))
        for spec in _running_specs(state):
            if spec.queue_record is queue:
                _count(state, tenant_limiter(queue, spec.tenant), 1)
    for partition in state.ready.by_queue.get(queue.name, ()):
        state.flow.attach(partition, () if queue.limiter is None else ((queue.limiter, 1),))
        partition.refresh()
        for sub_queue in partition.all_sub_queues():
            _reattach(state, sub_queue)
    state.groups.mark_groups(state.groups.by_queue.get(queue.name, ()))


def recount_tenants(state: State) -> None:
    """Restore the tenants' limiters that version 3 may have lost: see `usage.reopen_postponed`."""
    flow = state.flow
    partitions = state.ready.partitions.values()
    task_lists = [task_list for partition in partitions for task_list in partition.task_lists()]
    referenced = [
        *flow.timers,
        *[limiter for task_list in task_lists for limiter, _ in task_list.limiters],
    ]
    flow.retire([limiter for limiter in referenced if not limiter.is_kept])
    stored = [limit.limiters for limit in flow.listing if limit.settings.per_tenant]
    stored += [queue.tenant_limiters or {} for queue in state.tables.queues]
    limiters = [limiter for by_tenant in stored for limiter in by_tenant.values()]
    for limiter in limiters:
        limiter.used = 0
    for spec in list(_running_specs(state)):
        for limiter, units in flow.limiters_of(spec):
            if limiter.siblings is not None:  # Only a tenant's limiter has siblings.
                _count(state, limiter, units)
    for limiter in limiters:
        flow.settle(limiter)
    for task_list in [task_list for task_list in task_lists if task_list.limiters]:
        state.ready.attach(task_list)
        task_list.refresh()
    state.groups.mark_groups(state.groups.by_profile.values())


def _rebuild_lines(state: State) -> None:
    """Re-sort the waiters of all limiters. With weights, a limiter has one line for each queue."""
    for partition in state.ready.partitions.values():
        for waiter in (partition, *partition.all_sub_queues()):
            waiter.keep_in_line()


def _keep_rates(
    state: State, former: Mapping[str | None, Limiter], limiter_of: Callable[[str | None], Limiter]
) -> None:
    """Copy the rate state to the new limiters, so that recent task starts still count."""
    for tenant, limiter in former.items():
        new = limiter_of(tenant)
        new.remember(limiter, state.flow.now_ms)
        state.flow.settle(new)


def _count(state: State, limiter: Limiter, units: int) -> None:
    limiter.used += units
    state.flow.settle(limiter)


def _running_specs(state: State) -> Iterator[SharedSpec]:
    """Yield the `SharedSpec` record of each run that uses units: leased, or timed out."""
    tables = state.tables
    for worker in tables.workers.values():
        for task_id in worker.leases.values():
            yield tables.tasks[task_id].spec
        for overrun in state.flow.overruns.of_worker(worker.number):
            yield overrun.spec


def _reattach_users(state: State, name: str) -> None:
    """Update the limiters of all waiting tasks that use the limit *name*."""
    for sub_queue in state.flow.sub_queues.get(name, ()):
        _reattach(state, sub_queue)
        state.groups.mark_sub_queue(sub_queue.offered_in(), state.ready)


def _reattach(state: State, sub_queue: SubQueue) -> None:
    """Attach a sub-queue to the limiters of the limits that currently apply to it."""
    flow = state.flow
    lanes: Iterable[TaskList] = (sub_queue,)
    if isinstance(sub_queue, LimitedSubQueue):
        lanes = sub_queue.lanes.values()
        flow.attach_sub_queue(sub_queue)
        if (bundle := sub_queue.bundle) is not None:
            flow.attach(bundle, flow.shared_limiters(bundle.limits))
    for lane in lanes:
        state.ready.attach(lane)
        lane.refresh()
    sub_queue.refresh()


def _limits_unavailable(state: State) -> Refused:
    return Refused(
        Refusal.UPGRADE_PENDING,
        f"the cluster uses version {state.machine_version} of its rules; limits need "
        f"version {FLOW_CONTROL_FROM}",
        ("early_limit", state.machine_version),
    )
