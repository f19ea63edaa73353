"""Queues, workers and the scheduler's unfinished work as parts of the state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from quorate.base.values.new_task import DEFAULT_NAMESPACE, Batching
from quorate.base.values.rule_versions import ONE_ORDER_FROM
from quorate.cluster.state_machine.layouts import Layout
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    TablesSection,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.records.limiters import Waiter
from quorate.cluster.state_machine.records.queues import Queues
from quorate.cluster.state_machine.records.ready.bundles import bundle_all, bundle_new
from quorate.cluster.state_machine.records.ready.partitions import Ready
from quorate.cluster.state_machine.records.ready.sub_queues import Bundle, LimitedSubQueue, SubQueue
from quorate.cluster.state_machine.records.ready.worker_groups import (
    WorkerGroup,
    WorkerGroups,
    WorkerNode,
)
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import (
    round_robin,
    workers,
)
from quorate.cluster.state_machine.scheduling.batches import end_due, next_ms
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.leases import count_async, count_item


def _dump_paused(_state: State, tables: Tables) -> Contents:
    return batches(queue.name for queue in tables.queues if queue.is_paused)


def _load_paused(loading: Loading, *names: str) -> None:
    queues = loading.state.tables.queues
    for name in names:
        queues.set_paused(queues.open(name), is_paused=True)


def _free_queues(state: State) -> Iterator[None]:
    state.tables.queues = Queues()
    yield


QUEUES = Part(
    records=None,
    sections=(TablesSection("paused", _dump_paused, _load_paused),),
    free=_free_queues,
)

# `_worker_bytes` ignores this many queues of a worker. Released versions allow no more, so their
# snapshots are still split into the same batches.
_QUEUES_UNCOUNTED = 64
_WORKERS = Layout(
    Worker,
    last={
        2: "newest_token", 3: "ahead", 4: "takes_large", 8: "batching", 9: "is_stopping",
        10: "ahead_timeouts", 11: "places", 12: "async_types",
    },
    derived=("load_key", "batches", "async_leases", "riders", "barred", "probes"),
    shared=("status", "node", "queues", "types", "tags", "code_version"),
    namespace_at=2,
)  # fmt: skip


class _WithoutSession(dict[int, Worker]):
    """The loaded workers whose session has not been read yet, by number."""


def _worker_bytes(worker: Worker) -> int:
    """About the size of the fields that may be large."""
    names = (
        worker.types + worker.async_types + worker.once_types + worker.queues[_QUEUES_UNCOUNTED:]
    )
    offered = len(worker.ahead) + len(worker.batching)
    # A lease's token and task id take about 50 bytes. Each offered type is counted with 255.
    return 50 * len(worker.leases) + 255 * offered + sum(map(len, names))


def _dump_workers(state: State, tables: Tables) -> Contents:
    for batch in batches(tables.roster, _worker_bytes):
        yield _WORKERS.columns(
            state,
            batch,
            leases=lambda leases: tuple(leases.items()),
            batching=lambda by_type: tuple(sorted(by_type.items())),
        )


def _load_workers(loading: Loading, *columns: Any) -> None:
    """Load workers. The tasks of their leases are loaded already."""
    state, tables = loading.state, loading.state.tables
    for worker in _WORKERS.records(
        loading,
        columns,
        len(columns[0]),
        status=WorkerStatus,
        leases=lambda pairs: {token: tables.tasks[task_id].id for token, task_id in pairs},
        batching=lambda pairs: {type_: Batching(*values) for type_, values in pairs},
    ):
        worker.id = loading.intern(worker.id)
        tables.workers[worker.id] = loading.notes(_WithoutSession)[worker.number] = worker
        tables.roster.add(worker)
        for task_id in worker.leases.values():
            count_item(state, tables.tasks[task_id], worker, 1)
            count_async(tables.tasks[task_id], worker, 1)
        if worker.status is not WorkerStatus.LOST:
            _add_suspects(state, worker)
        if worker.status is WorkerStatus.ACTIVE:
            tables.tally.workers_active += 1
            state.groups.enlist(worker, state.ready)
            round_robin.count(state, worker, 1)
            state.groups.set_free_slots(worker, worker.free_slots)


def _add_suspects(state: State, worker: Worker) -> None:
    for token, task_id in worker.leases.items():
        run = state.tables.tasks[task_id].run
        if run is not None and run.is_suspect:
            state.groups.add_suspect(worker, token, run.suspects_max)


def _dump_suspended(state: State) -> Contents:
    return batches(sorted(node.id for node in state.groups.nodes.values() if node.is_suspended))


def _load_suspended(loading: Loading, *ids: str) -> None:
    for id_ in ids:
        loading.state.groups.nodes[id_].is_suspended = True


def _load_sessions(loading: Loading, *numbers: int) -> None:
    for number in numbers:
        loading.state.sessions[number] = loading.notes(_WithoutSession).pop(number)


def _load_lost(loading: Loading, *numbers: int) -> None:
    for number in numbers:
        loading.state.lost[number] = loading.notes(_WithoutSession).pop(number)


def _workers_loaded(loading: Loading) -> None:
    if left := loading.notes(_WithoutSession):
        raise ValueError(f"{len(left)} workers have no session")


def _free_workers(state: State) -> Iterator[None]:
    for node in state.groups.nodes.values():
        node.groups.clear()
    state.groups = WorkerGroups()
    state.sessions.clear()
    state.lost.clear()
    tables = state.tables
    tables.workers.clear()
    yield from tables.roster.drain()


WORKERS = Part(
    records=None,
    sections=(
        TablesSection("workers", _dump_workers, _load_workers),
        Section("suspended", _dump_suspended, _load_suspended),
        Section("sessions", lambda state: batches(state.sessions), _load_sessions),
        Section("lost", lambda state: batches(state.lost), _load_lost),
    ),
    loaded=_workers_loaded,
    free=_free_workers,
    timers=(
        Timer(Clock.CLUSTER, workers.next_expiry_ms, workers.expire_due, Urgency.URGENT),
        Timer(Clock.CLUSTER, workers.next_removal_ms, workers.remove_due, Urgency.URGENT),
    ),
)


class _Fresh(dict[SubQueue | WorkerGroup, None]):
    """The snapshot's `WorkerGroups.fresh`. Loading adds other items there as a side effect."""


# The stored keys of partitions and worker groups begin with a namespace, which is always the
# default one. The loaders drop it with `[1:]`.
def _dump_bundles(state: State) -> Contents:
    if state.machine_version >= ONE_ORDER_FROM:
        return batches(())
    rows = [
        ((DEFAULT_NAMESPACE, *key), type_, tuple(sorted(bundles.common)))
        for key, partition in state.ready.partitions.items()
        for type_, bundles in partition.bundles.items()
    ]
    return batches(sorted(rows))


def _load_bundles(loading: Loading, *rows: Row) -> None:
    state = loading.state
    for key, type_, common in rows:
        bundle_all(state.flow, state.ready.partitions[key[1:]], type_, common)


def _dump_yielded(state: State) -> Contents:
    is_stored = state.machine_version < ONE_ORDER_FROM
    return batches(map(_source_row, state.groups.yielded if is_stored else ()))


def _load_yielded(loading: Loading, *sources: Row | None) -> None:
    for source in sources:
        loading.state.groups.yielded[_source_of_row(loading.state, source)] = None


def _dump_fresh(state: State) -> Contents:
    return batches(map(_source_row, state.groups.fresh))


def _load_fresh(loading: Loading, *sources: Row | None) -> None:
    for source in sources:
        loading.notes(_Fresh)[_source_of_row(loading.state, source)] = None


def _scheduler_loaded(loading: Loading) -> None:
    state = loading.state
    state.groups.fresh = dict(loading.notes(_Fresh))
    if state.machine_version < ONE_ORDER_FROM:
        return
    # No decision depends on the indexes, so a snapshot says nothing about them.
    state.groups.mark_groups_lazily(state.groups.by_profile.values())
    for partition in state.ready.partitions.values():
        for by_limits in partition.limited.values():
            bundle_new(state.flow, next(iter(by_limits.values())))


def _source_row(source: SubQueue | WorkerGroup) -> tuple[Any, ...] | None:
    """How a snapshot stores an item of `WorkerGroups.fresh`; None if the item has been removed.

    The length of the row tells the kind: 1 for a worker group, 2 for a plain sub-queue, 3 for one
    with limits, and 4 for a bundle.
    """
    if isinstance(source, WorkerGroup):
        # Released rules bar no work, and their profiles lack that field.
        profile = source.profile if source.barred else source.profile[:-1]
        return ((DEFAULT_NAMESPACE, *profile),) if source.members else None
    partition = source.partition
    key = (DEFAULT_NAMESPACE, *partition.key)
    if isinstance(source, Bundle):
        return (key, source.type, source.limits, source.demand) if source.size else None
    if isinstance(source, LimitedSubQueue):
        current = partition.limited.get(source.type, {}).get(source.limits)
        return (key, source.type, source.limits) if current is source else None
    return (key, source.type) if partition.sub_queues.get(source.type) is source else None


def _source_of_row(state: State, source: Row | None) -> SubQueue | WorkerGroup:
    """The inverse of `_source_row`."""
    match source:
        case None:
            # This sub-queue or worker group was removed before the snapshot was taken. Use an
            # empty group as a placeholder.
            return WorkerGroup(((), (), (), "", ()), WorkerNode(""))
        case ((_, queues, types, tags, node, *barred),):
            return state.groups.by_profile[queues, types, tags, node, barred[0] if barred else ()]
        case (key, type_):
            return state.ready.partitions[key[1:]].sub_queues[type_]
        case (key, type_, limits):
            return state.ready.partitions[key[1:]].limited[type_][limits]
        case (key, type_, limits, demand):
            return state.ready.partitions[key[1:]].bundles[type_].by_key[limits, demand]
    raise ValueError(f"neither a sub-queue nor a worker group: {source!r}")


def _free_sub_queues(state: State) -> Iterator[None]:
    """Break the reference cycles between sub-queues, partitions, worker groups and limiters."""
    for line in state.ready.aside.lines.values():
        yield from line.drain()
    for partition in state.ready.partitions.values():
        for task_list in (
            *partition.task_lists(),
            *partition.all_sub_queues(),
            *partition.suspects.values(),
        ):
            yield from task_list.tasks.drain()
            _detach(task_list)
            task_list.turn = None
            if isinstance(task_list, LimitedSubQueue):
                task_list.lanes.clear()
                task_list.grouped.clear()
                task_list.closed.clear()
                yield from task_list.in_order.drain()
        for bundle in partition.all_bundles():
            _detach(bundle)
            for lanes in bundle.by_tenant.values():
                _detach(lanes)
                lanes.loose.clear()
            bundle.by_tenant.clear()
            for group in bundle.groups.values():
                group.turn.lists.clear()
                group.turn.ranked.clear()
                yield from group.in_order.drain()
            bundle.groups.clear()
            yield from bundle.in_order.drain()
            yield from bundle.blocked.drain()
        for pool in partition.pools.values():
            pool.free()
        _detach(partition)
        yield from partition.in_order.drain()
        partition.sub_queues.clear()
        partition.limited.clear()
        partition.suspects.clear()
        partition.groups.clear()
        partition.outdated.clear()
        partition.pools.clear()
        partition.bundles.clear()
    state.ready = Ready(state.flow)


def _detach(waiter: Waiter) -> None:
    """Break the reference cycles between a waiter and its limiters."""
    for limiter, _ in waiter.limiters:
        limiter.remove(waiter)
        limiter.siblings = None
    waiter.limiters = ()


SCHEDULER = Part(
    records=None,
    sections=(
        Section("bundles", _dump_bundles, _load_bundles),
        Section("yielded", _dump_yielded, _load_yielded),
        Section("fresh", _dump_fresh, _load_fresh),
    ),
    loaded=_scheduler_loaded,
    free=_free_sub_queues,
    timers=(Timer(Clock.WALL, next_ms, end_due, Urgency.ORDINARY),),
)
