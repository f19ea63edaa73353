"""The invariants of waiting tasks and worker groups, checked by a full scan."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from quorate.base.values.constants import ASYNC_SLOTS
from quorate.base.values.rule_versions import HALVING_FROM
from quorate.cluster.state_machine.former_rules import former_isolation
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import (
    ARRIVAL_STEP,
    TaskStatus,
    WorkerStatus,
    arrival_of,
    by_sort_key,
)
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.ready.partitions import partition_key
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Bundle,
    BundleEntry,
    Lane,
    LimitedSubQueue,
    QueuePartition,
    SubQueue,
    TaskList,
    by_order,
)
from quorate.cluster.state_machine.records.ready.worker_groups import Profile, WorkerGroup, by_load
from quorate.cluster.state_machine.records.ready.worker_pools import Ranked, Ranking
from quorate.cluster.state_machine.records.tasks import key_of
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import isolation
from quorate.cluster.state_machine.scheduling.assignments import least_loaded
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    yield from _check_pending(state)
    yield from _check_partitions(state)
    yield from _check_groups(state)
    yield from _check_nodes(state)
    yield from _check_matched(state)
    yield from _check_suspects(state)


def _check_pending(state: State) -> Iterator[str]:
    """Each pending task is in exactly one sub-queue, unless its key or an overrun holds it back."""
    groups = state.ready.gathering.groups.values()
    waiting = Counter(task.number for group in groups for task in group)
    waiting.update(task.number for line in state.ready.aside.lines.values() for task in line)
    for partition in state.ready.partitions.values():
        for task_list in (*partition.task_lists(), *partition.suspects.values()):
            waiting.update(task.number for task in task_list.tasks)
    pending = [task for task in state.all_tasks() if task.status is TaskStatus.PENDING]
    for task in pending:
        is_ready = (task.has_key or key_of(task) is None) and not keys.is_held_back(task)
        if waiting[task.number] != int(is_ready):
            yield f"task {task.id} is in {waiting[task.number]} sub-queues, expected {is_ready:d}"
        arrival = arrival_of(task.sort_key, task.spec.priority)
        if not 0 < arrival <= state.newest_arrival or arrival % ARRIVAL_STEP:
            yield (
                f"task {task.id} has arrival number {arrival}, "
                f"expected a multiple of {ARRIVAL_STEP} up to {state.newest_arrival}"
            )
    if len(Counter(task.sort_key for task in pending)) != len(pending):
        yield "two pending tasks have the same sort key"


def _check_partitions(state: State) -> Iterator[str]:
    """Each queue partition lists its sub-queues, sorted by the sort key of their next task."""
    for key, partition in state.ready.partitions.items():
        if key != partition.key or partition not in state.ready.by_queue.get(key[0], ()):
            yield f"queue partition {key} is missing from the index by queue"
        if partition.is_idle:
            yield f"queue partition {key} is empty"
        if partition.count != len(partition.all_sub_queues()):
            yield f"queue partition {key} counts {partition.count} sub-queues, which is wrong"
        offered = _offered_sub_queues(partition)
        ready = [sub_queue for sub_queue in offered if sub_queue.sort_key is not None]
        if sorted(ready, key=by_order) != list(partition.in_order):
            yield f"queue partition {partition.key}: its order does not match its sub-queues"
        yield from _check_sub_queues(partition)
        yield from _check_bundles(partition)
        yield from _check_pools(partition)
        for (type_, *_), suspects in partition.suspects.items():
            yield from _check_tasks(partition, suspects, type_, has_suspects=True)
    if sum(map(len, state.ready.by_queue.values())) != len(state.ready.partitions):
        yield "the index by queue contains a removed queue partition"


def _offered_sub_queues(partition: QueuePartition) -> list[SubQueue]:
    """The sub-queues and bundles that the scheduler sees."""
    return list(dict.fromkeys(sub_queue.offered_in() for sub_queue in partition.all_sub_queues()))


def _check_bundles(partition: QueuePartition) -> Iterator[str]:
    """Each bundle has the sub-queues with its common limits, in scheduling order."""
    for type_, bundles in partition.bundles.items():
        name = f"a bundle of {type_} in {partition.key}"
        sub_queues = partition.limited[type_].values()
        if any(sub.bundle is not bundles.by_key[bundles.key_of(sub)] for sub in sub_queues):
            yield f"{name} lacks a member"
        for bundle in bundles.by_key.values():
            members = [sub_queue for sub_queue in sub_queues if sub_queue.bundle is bundle]
            entries: list[BundleEntry] = [*members, *bundle.groups.values()]
            entries = [
                entry
                for entry in entries
                if entry.in_order.first and not entry.in_order.first.is_hidden
            ]
            entries.sort(key=by_order)
            in_order = [entry for entry in entries if not entry.is_blocked]
            blocked = [entry for entry in entries if entry.is_blocked]
            actual = bundle.size, list(bundle.blocked), list(bundle.in_order), bundle.sort_key
            if not members or actual != (len(members), blocked, in_order, bundle.next_sort_key()):
                yield f"{name} does not match its members"
            if not _is_grouped_correctly(bundle, members) or not all(map(_has_its_order, entries)):
                yield f"{name} has a lane in the wrong place"


def _is_grouped_correctly(bundle: Bundle, members: list[LimitedSubQueue]) -> bool:
    """Whether the bundle's indexes by tenant and by turn hold exactly the lanes of *members*."""
    expected: defaultdict[object, list[Lane]] = defaultdict(list)
    for lane in sorted([lane for member in members for lane in member.grouped], key=by_sort_key):
        expected[lane.turn, lane.sub_queue.is_blocked].append(lane)
    lanes = [lane for member in members for lane in member.lanes.values()]
    for tenant, bundled in bundle.by_tenant.items():
        tenant_lanes = [lane for lane in lanes if lane.tenant == tenant]
        loose = dict.fromkeys(lane for lane in tenant_lanes if lane.group is None)
        bundled_in = [lane.bundled_in for lane in tenant_lanes]
        if bundled_in != [bundled] * bundled.size or bundled.loose != loose:
            return False
    return expected == {key: list(group.in_order) for key, group in bundle.groups.items()}


def _has_its_order(listed: BundleEntry) -> bool:
    """Whether the entry has the order of its first lane, or is marked as outdated."""
    lane = next(iter(listed.in_order))
    outdated = lane.sub_queue.partition.outdated
    return (lane.group or lane) in outdated or listed.order == lane.order_of(lane.sort_key or 0)


def _check_pools(partition: QueuePartition) -> Iterator[str]:
    """Each worker group is in its pool, which knows the group's load or that it has changed."""
    pooled = Counter((key, group) for key, pool in partition.pools.items() for group in pool.groups)
    if pooled != Counter((group.pool_key, group) for group in partition.groups):
        yield f"queue partition {partition.key}: its pools do not match its worker groups"
    for pool in partition.pools.values():
        teams = dict.fromkeys(pool.groups.values())
        team_by_group = {group: team for team in teams for group in team.places}
        if teams.keys() != pool.teams.places.keys() or pool.groups != team_by_group:
            yield f"queue partition {partition.key}: its teams do not match its worker groups"
        places = [place for ranking in (pool.teams, *teams) for place in ranking.places.values()]
        for place in places:
            member = place.member
            is_sorted = place in member.sorted_in and place.load_key == _lowest_load(member)
            is_marked_changed = place in place.ranking.changed
            if is_sorted == is_marked_changed:  # Exactly one of the two must hold.
                yield f"queue partition {partition.key}: a pool has missed a change of load"


def _lowest_load(member: Ranked) -> tuple[int, int, int] | None:
    """The lowest load among the workers of a group or team, found without sorting the team."""
    if isinstance(member, Ranking):
        return min(filter(None, map(_lowest_load, member.places)), default=None)
    group = member.first_group()
    return None if group is None else next(iter(group.available)).load_key


def _check_sub_queues(partition: QueuePartition) -> Iterator[str]:
    for type_, sub_queue in partition.sub_queues.items():
        yield from _check_tasks(partition, sub_queue, type_)
    for type_, by_limits in partition.limited.items():
        for limits, sub_queue in by_limits.items():
            yield from _check_lanes(partition, sub_queue, type_)
            if sub_queue.limits != limits or not sub_queue.lanes:
                yield f"sub-queue {type_} of {partition.key} is stored under the wrong limits"


def _check_lanes(
    partition: QueuePartition, sub_queue: LimitedSubQueue, type_: str
) -> Iterator[str]:
    name = f"sub-queue {type_} of {partition.key}"
    lanes = [lane for lane in sub_queue.lanes.values() if lane not in sub_queue.grouped]
    open_lanes = [lane for lane in lanes if lane.sort_key is not None]
    if sorted(open_lanes, key=by_order) != list(sub_queue.in_order):
        yield f"{name}: its order does not match its lanes"
    if dict.fromkeys([lane for lane in lanes if lane.sort_key is None]) != sub_queue.closed:
        yield f"{name}: its closed lanes are not those that it lists"
    first = sub_queue.in_order.first
    position: tuple[int | None, int | None] = (None, None)
    if first is not None and not sub_queue.closed_limiters:
        position = first.sort_key, first.order
    # The order means nothing while the sort key is None, so it then counts as None too.
    if (sub_queue.sort_key, sub_queue.sort_key and sub_queue.order) != position:
        yield f"{name}: its sort key differs from that of its first lane"
    for tenant, lane in sub_queue.lanes.items():
        yield from _check_tasks(partition, lane, type_)
        if lane.tenant != tenant:
            yield f"{name}: lane {lane.tenant} is stored under {tenant}"


def _check_tasks(
    partition: QueuePartition, task_list: TaskList, type_: str, *, has_suspects: bool = False
) -> Iterator[str]:
    """The tasks in a `SubQueue` or `Lane` are sorted, and no task is in the wrong list."""
    name = f"sub-queue {type_} of {partition.key}"
    tasks = list(task_list.tasks)
    is_grouped = isinstance(task_list, Lane) and task_list.group is not None
    is_ranked = task_list not in partition.outdated and not is_grouped
    sort_keys = [task.sort_key for task in tasks]
    if sort_keys != sorted(sort_keys):
        yield f"{name} is not sorted by sort key"
    is_hidden = has_suspects or (
        isinstance(task_list, Lane) and not is_grouped and task_list.is_hidden
    )
    is_closed = is_hidden or task_list.closed_limiters != 0
    if not tasks or task_list.sort_key != (None if is_closed else sort_keys[0]):
        yield f"{name}: its sort key differs from its first task's"
    elif (
        task_list.sort_key is not None
        and is_ranked
        and task_list.order != task_list.order_of(task_list.sort_key)
    ):
        yield f"{name}: its order does not match its tenant's rank"
    for task in tasks:
        if has_suspects != (task.run is not None and task.run.is_suspect):
            yield f"task {task.id}: is_suspect does not match its sub-queue"
        if (type_, partition.key) != (task.spec.type, partition_key(task)):
            yield f"task {task.id} is in the sub-queue of another type"
        if task.status is not TaskStatus.PENDING:
            yield f"task {task.id} is {task.status}, but in a sub-queue"
        if not has_suspects and task.spec.task_list is not task_list:
            yield f"task {task.id} is not in the sub-queue or lane that spec.task_list points to"


def _check_groups(state: State) -> Iterator[str]:
    """Each active worker is in the right group. The members with free slots are sorted by load."""
    member_counts = Counter[Profile]()
    available: defaultdict[Profile, list[Worker]] = defaultdict(list)
    for worker in state.all_workers():
        group = state.groups.of_worker.get(worker.number)
        if (group is not None) != (worker.status is WorkerStatus.ACTIVE):
            yield (
                f"worker {worker.id} is {worker.status}, "
                "but a worker must be in a worker group if and only if it is active"
            )
        if group is None:
            continue
        member_counts[group.profile] += 1
        load = worker.slots_used * 1_000 // worker.slots if worker.slots else 0
        load += worker.async_slots_used * 1_000 // ASYNC_SLOTS
        is_served = worker.free_slots > 0 and not worker.is_silent and not worker.is_reserved
        load_key = (load, worker.newest_token, worker.number) if is_served else None
        if worker.load_key != load_key:
            yield f"worker {worker.id} has sort key {worker.load_key}, expected {load_key}"
        if load_key is not None:
            available[group.profile].append(worker)
    for profile, group in state.groups.by_profile.items():
        count, expected = len(group.members), member_counts[profile]
        if group.profile != profile or not count or count != expected:
            yield f"worker group {profile} has {count} members, expected {expected}"
        blocked_slots = sum(member.blocked_slots for member in group.members.values())
        if state.groups.blocked_slots.get(group, 0) != blocked_slots:
            yield f"worker group {profile} has the wrong number of blocked slots"
        if sorted(available[profile], key=by_load) != list(group.available):
            yield f"worker group {profile}: wrong list of available members"
        queues, _, tags, *_ = profile
        served = [
            partition.key
            for partition in state.ready.partitions.values()
            if partition.key[0] in queues and all(tag in tags for tag in partition.key[1])
        ]
        if sorted(served) != sorted(partition.key for partition in group.partitions):
            yield f"worker group {profile} has the wrong queue partitions"
        if any(group not in partition.groups for partition in group.partitions):
            yield f"worker group {profile} is missing from a queue partition"


def _check_nodes(state: State) -> Iterator[str]:
    """Each `WorkerNode` lists exactly the worker groups connected to it, and is never empty."""
    groups_of: defaultdict[str, dict[Profile, WorkerGroup]] = defaultdict(dict)
    for profile, group in state.groups.by_profile.items():
        *_, node_id, _ = profile
        groups_of[node_id][profile] = group
        if state.groups.nodes.get(node_id) is not group.node or group.node.id != node_id:
            yield f"worker group {profile} has the wrong node"
    for id_, node in state.groups.nodes.items():
        if node.groups != groups_of[id_] or not node.groups:
            yield f"node {id_} has the wrong worker groups"


def _check_matched(state: State) -> Iterator[str]:
    """A pending task waits only if a limit blocks it or no suitable worker has a free slot.

    This does not apply to paused queues, to tasks that yield to a saving, after a scheduler pass
    that stopped early, or in maintenance mode.
    """
    if state.groups.fresh or state.of(Maintenance).mode is not None:
        return
    if any(isinstance(source, WorkerGroup) for source in state.groups.yielded):
        return  # The state was loaded, and no pass has found out yet which tasks yield.
    for partition in state.ready.partitions.values():
        for sub_queue in _offered_sub_queues(partition):
            worker = least_loaded(sub_queue)
            is_leasable = sub_queue.best() is not None and sub_queue not in state.groups.yielded
            if worker is not None and is_leasable:
                name = f"sub-queue {sub_queue.type} of {partition.key}"
                yield f"{name} waits, but worker {worker.id} has free slots"


def _check_suspects(state: State) -> Iterator[str]:
    """A suspect waits only while no worker is free for it."""
    for sub_queue in state.ready.suspects:
        indexed = sub_queue.partition.suspects.values()
        if sub_queue not in indexed or sub_queue.tasks.first is None:
            yield (
                f"the sub-queue for suspects of type {sub_queue.type} in {sub_queue.partition.key} "
                "is empty or not indexed"
            )
        if (
            state.units_left
            and state.of(Maintenance).mode is None
            and not sub_queue.partition.is_paused
            and isolation.is_admitted(state, sub_queue)
        ):
            if state.machine_version >= HALVING_FROM:
                free = isolation.free_worker(state, sub_queue)
            else:
                free = former_isolation.free_worker(state, isolation.groups_of(sub_queue))
            if free is not None:
                key = sub_queue.partition.key
                yield (
                    f"{key}: tasks of type {sub_queue.type} that may have crashed a worker are "
                    f"waiting, but worker {free.id} is free"
                )
