"""The active workers, in groups of workers that serve the same tasks.

A worker group contains the active workers that are connected to the same node and
have the same queues, types, tags and barred work. Its members with free slots are sorted by load
(the fraction of slots in use, in thousandths). Among equally loaded workers, the one that has
waited longest for a task goes first. A group gets no tasks while its node is suspended. This module
does not assign tasks: `scheduler.py` does.

The `mark_…` methods note which groups and sub-queues the next scheduler pass must check.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from quorate.base.values.constants import ASYNC_SLOTS
from quorate.base.values.rule_versions import BUNDLES_FROM, POOLS_FROM
from quorate.cluster.state_machine.records.ready import precedence
from quorate.cluster.state_machine.records.ready.bundles import bundle_new
from quorate.cluster.state_machine.records.ready.partitions import Ready
from quorate.cluster.state_machine.records.ready.sub_queues import (
    LimitedSubQueue,
    QueuePartition,
    SubQueue,
)
from quorate.cluster.state_machine.records.ready.worker_pools import (
    Pool,
    PoolKey,
    Ranked,
    Ranking,
    TeamKey,
)
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.records.workers import Work, Worker, ability_tags
from quorate.cluster.state_machine.sorted_records import Ordered

# Queues, types, tags, the node that the members are connected to, and their barred work.
Profile = tuple[tuple[str, ...], tuple[str, ...], tuple[str, ...], str, tuple[Work, ...]]

by_load: Final = attrgetter("load_key")
_by_profile = attrgetter("profile")


class WorkerNode:
    """A node that active workers are connected to. A node without worker groups is removed."""

    __slots__ = ("groups", "id", "is_suspended")

    def __init__(self, id_: str) -> None:
        self.id = id_
        self.is_suspended = False  # If true, the workers connected to this node get no tasks.
        self.groups: dict[Profile, WorkerGroup] = {}


class WorkerGroup(Ranked):
    """A group of interchangeable workers. It exists while it has members."""

    __slots__ = (
        "available",
        "barred",
        "members",
        "node",
        "partitions",
        "pool_key",
        "profile",
        "tags",
        "types",
    )

    def __init__(self, profile: Profile, node: WorkerNode) -> None:
        super().__init__()
        self.profile = profile
        self.node = node
        _, types, tags, node_id, barred = profile
        self.barred = barred
        self.types: dict[str, None] = dict.fromkeys(types)
        self.tags = tags
        # The queue partitions that this group serves.
        self.partitions: list[QueuePartition] = []
        self.pool_key: PoolKey = (types, node_id, barred)
        self.members: dict[int, Worker] = {}  # By worker number.
        self.available: Ordered[Worker] = Ordered(by_load)  # The members with free slots.

    def first_group(self) -> WorkerGroup | None:
        return None if self.available.first is None else self

    def team_key(self, partition: QueuePartition) -> TeamKey:
        """Identifies its team in the pool of *partition*."""
        queues, required_tags = self.profile[0], partition.key[1]
        return queues, required_tags, self.pool_key

    def serves(self, type_: str) -> bool:
        """Whether its members run tasks of this type."""
        return not self.types or type_ in self.types

    def takes(self, sub_queue: SubQueue) -> bool:
        """Whether its members may get these tasks of one of its partitions, given free slots."""
        return sub_queue.partition.pools[self.pool_key].takes(sub_queue.type)

    def best(self) -> SubQueue | None:
        """The sub-queue that holds this group's next task; None if no member has a free slot."""
        if self.available.first is None:
            return None
        return self.next_sub_queue()

    def next_sub_queue(self) -> SubQueue | None:
        """The sub-queue that holds this group's next task; None if no task may be leased."""
        partitions = self.partitions
        if len(partitions) == 1 and not self.barred:
            return partitions[0].best(self.types)
        candidates: list[SubQueue] = []
        oldest: SubQueue | None = None  # Correct only without fair scheduling.
        is_fair = has_started = False
        for partition in partitions:
            if partition.in_order.first is None:
                continue
            if self.barred:
                best = partition.pools[self.pool_key].next_sub_queue()
            else:
                best = partition.best(self.types)
            if best is None:
                continue
            candidates.append(best)
            if oldest is None or best.order < oldest.order:
                oldest = best
            is_fair = is_fair or best.queue.is_shared_fairly
            has_started = has_started or partition.started_priority is not None
        if oldest is None or len(candidates) == 1:
            return oldest
        chosen = precedence.next_of(candidates) if is_fair else oldest
        return precedence.started_first(chosen, candidates) if has_started else chosen


class WorkerGroups:
    """All worker groups. Each active worker belongs to exactly one of them."""

    __slots__ = (
        "blocked_slots",
        "by_profile",
        "by_queue",
        "fresh",
        "nodes",
        "of_worker",
        "reporting",
        "reserved",
        "suspects_of",
        "teams",
        "yielded",
    )

    def __init__(self) -> None:
        self.by_profile: dict[Profile, WorkerGroup] = {}
        self.by_queue: dict[str, list[WorkerGroup]] = {}
        self.nodes: dict[str, WorkerNode] = {}
        self.teams: dict[TeamKey, Ranking] = {}
        self.of_worker: dict[int, WorkerGroup] = {}  # By worker number.
        self.blocked_slots: dict[WorkerGroup, int] = {}  # Only the groups with blocked slots.
        # The workers that are reserved to run a task alone, by worker number.
        self.reserved: dict[int, Worker] = {}
        # For each worker that was given suspects (tasks that may have crashed a worker): their
        # lease tokens, each with the task's `TaskRun.suspects_max`.
        self.suspects_of: dict[int, dict[int, int]] = {}
        # The sub-queues that gained tasks and the worker groups that gained free slots since the
        # last scheduler pass.
        self.fresh: dict[SubQueue | WorkerGroup, None] = {}
        # The sub-queues with a task that could have started in the last scheduler pass, if its
        # units had not been saved for another task. Every pass checks them again.
        self.yielded: dict[SubQueue | WorkerGroup, None] = {}
        # The workers that prefetch tasks and have reported an outcome in this log entry, by number.
        self.reporting: dict[int, Worker] = {}

    def enlist(self, worker: Worker, ready: Ready) -> None:
        """Add an active worker. It has no free slots until it sends its first `Offer`."""
        abilities = ability_tags(
            steps=worker.runs_steps, large=worker.takes_large, replay=worker.replay
        )
        profile = (
            tuple(sorted(dict.fromkeys(worker.queues))),
            tuple(sorted(dict.fromkeys(worker.types))),
            tuple(sorted(dict.fromkeys(worker.tags + abilities))),
            worker.node,
            worker.barred,
        )
        group = self.by_profile.get(profile) or self._create_group(profile, ready)
        group.members[worker.number] = worker
        self._count_blocked(group, worker.blocked_slots)
        self.of_worker[worker.number] = group
        if worker.is_reserved:
            self.reserved[worker.number] = worker

    def dismiss(self, worker: Worker, ready: Ready) -> None:
        """Remove a worker that is no longer active."""
        self.set_free_slots(worker, 0)
        self.reserved.pop(worker.number, None)
        self._leave(self.of_worker.pop(worker.number), worker, ready)

    def move(self, worker: Worker, node: str, ready: Ready) -> None:
        """Change the node that a worker is connected to."""
        if worker.node != node:
            worker.node = node
            self.regroup(worker, ready)

    def regroup(self, worker: Worker, ready: Ready) -> None:
        """Put an active worker whose profile has changed into its new group."""
        if worker.number not in self.of_worker:
            return
        free_slots = worker.free_slots
        self.dismiss(worker, ready)
        self.enlist(worker, ready)
        self.set_free_slots(worker, free_slots)

    def apply_bars(self, worker: Worker, ready: Ready) -> None:
        """Like `regroup` after a change of `Worker.barred`, but its node and partitions stay."""
        former = self.of_worker.get(worker.number)
        if former is None or former.barred == worker.barred:
            return
        free_slots = worker.free_slots
        self.set_free_slots(worker, 0)
        self.enlist(worker, ready)
        self._leave(former, worker, ready)
        self.set_free_slots(worker, free_slots)

    def mark_groups(self, groups: Iterable[WorkerGroup]) -> None:
        """Make the next scheduler pass check *groups*, even though they gained no free slots.

        The groups are sorted first, so that every node checks them in the same order.
        """
        ordered = list(groups)
        if len(ordered) > 1:
            ordered.sort(key=_by_profile)
        for group in ordered:
            self.fresh[group] = None

    def mark_groups_lazily(self, groups: Iterable[WorkerGroup]) -> None:
        """Like `mark_groups`, but the leader proposes no log entry just to run that pass."""
        for group in sorted(groups, key=_by_profile):
            self.yielded[group] = None

    def set_free_slots(self, worker: Worker, free_slots: int) -> None:
        """Set a worker's free slots and update its position in its group.

        Call this after every change of the worker's leases.
        """
        is_more = free_slots > worker.free_slots
        worker.free_slots = free_slots
        group = self.of_worker.get(worker.number)
        if group is None:  # The worker is not active.
            worker.free_slots = 0
            return
        if worker.load_key is not None:
            group.available.remove(worker)
            worker.load_key = None
        if free_slots > 0 and not worker.is_silent and not worker.is_reserved:
            load = (len(worker.leases) - worker.riders) * 1_000 // worker.slots
            if worker.async_leases:
                load += worker.async_slots_used * 1_000 // ASYNC_SLOTS
            worker.load_key = (load, worker.newest_token, worker.number)
            group.available.add(worker)
        if group.sorted_in:
            group.note_change()
        if is_more:
            self.fresh[group] = None

    def block(self, worker: Worker, slots: int) -> None:
        """Set how many slots of a worker cannot take tasks. Call `set_free_slots` afterwards."""
        group = self.of_worker.get(worker.number)
        if group is not None:
            self._count_blocked(group, slots - worker.blocked_slots)
        worker.blocked_slots = slots

    def reserve(self, worker: Worker) -> None:
        """Stop giving a worker ordinary tasks, so that it can run a suspect task in isolation."""
        worker.is_reserved = True
        self.reserved[worker.number] = worker
        self.set_free_slots(worker, worker.free_slots)

    def release(self, worker: Worker) -> None:
        """End a worker's reservation, if it has one."""
        if self.reserved.pop(worker.number, None) is not None:
            worker.is_reserved = False
            self.make_available(worker)

    def add_suspect(self, worker: Worker, token: int, suspects_max: int) -> None:
        """Record that a worker holds a suspect under the lease *token*."""
        self.suspects_of.setdefault(worker.number, {})[token] = suspects_max

    def remove_suspect(self, worker: Worker, token: int) -> None:
        """Record that a lease has ended, which need not be that of a suspect."""
        limits = self.suspects_of.get(worker.number)
        if limits is not None and limits.pop(token, None) is not None and not limits:
            del self.suspects_of[worker.number]

    def make_available(self, worker: Worker) -> None:
        """Make a worker available again, as if it had just offered its slots."""
        free_slots = worker.free_slots
        worker.free_slots = 0  # So `set_free_slots` sees a gain, and marks the group.
        self.set_free_slots(worker, free_slots)

    def wait(self, spec: SharedSpec, tasks: list[Task], ready: Ready) -> None:
        """Add pending tasks that share one `TaskSpec`. *tasks* must be sorted by `sort_key`.

        The next scheduler pass needs to include them only if a worker has free slots now. When a
        worker frees a slot later, the scheduler runs again anyway.
        """
        task_list = spec.task_list
        # If the cached list is empty, it has already been removed from its partition.
        if task_list is None or task_list.tasks.first is None:
            partition = ready.partitions.get(spec.partition_key) or self._open(spec, ready)
            task_list = spec.task_list = ready.list_for(spec, partition)
        task_list.tasks.extend(tasks)
        if task_list.queue.tenants is not None:
            task_list.queue.tenants.note_tasks(task_list)
        if task_list.sort_key is None or tasks[0].sort_key < task_list.sort_key:
            task_list.refresh()
        sub_queue = task_list.offered_in()
        if ready.version >= BUNDLES_FROM and isinstance(sub_queue, LimitedSubQueue):
            for moved in bundle_new(ready.flow, sub_queue):
                self.mark_sub_queue(moved.offered_in(), ready)
            sub_queue = task_list.offered_in()
        self.mark_sub_queue(sub_queue, ready)

    def mark_sub_queue(self, sub_queue: SubQueue, ready: Ready) -> None:
        """Make the next scheduler pass check a sub-queue, if one of its workers has a free slot."""
        partition = sub_queue.partition
        if not partition.has_free_slot():
            return
        if ready.version >= POOLS_FROM or not sub_queue.queue.is_shared_fairly:
            self.fresh[sub_queue] = None
        else:
            # With fair scheduling, a task of another tenant or queue may have to go first.
            self.mark_partition(partition, ready)

    def mark_partition(self, partition: QueuePartition, ready: Ready) -> None:
        """Like `mark_sub_queue` for a partition: mark its sub-queues, or its groups if fewer."""
        if ready.version >= POOLS_FROM and len(partition.in_order) < len(partition.groups):
            for sub_queue in partition.sorted_sub_queues():
                self.mark_sub_queue(sub_queue, ready)
        else:
            with_slots = [group for group in partition.groups if group.available.first is not None]
            self.mark_groups(with_slots)

    def wait_as_suspect(self, task: Task, ready: Ready) -> None:
        """Queue a suspect (a task whose worker was lost) separately, for `isolation.py`."""
        spec = task.spec
        ready.add_suspect(ready.partitions.get(spec.partition_key) or self._open(spec, ready), task)

    def _leave(self, group: WorkerGroup, worker: Worker, ready: Ready) -> None:
        del group.members[worker.number]
        self._count_blocked(group, -worker.blocked_slots)
        if not group.members:
            self._remove_group(group, ready)

    def _count_blocked(self, group: WorkerGroup, change: int) -> None:
        if slots := self.blocked_slots.pop(group, 0) + change:
            self.blocked_slots[group] = slots

    def _open(self, spec: SharedSpec, ready: Ready) -> QueuePartition:
        key = spec.partition_key
        partition = ready.open(key, spec.queue_record)
        for group in self.by_queue.get(key[0], ()):
            self._link(group, partition)
        return partition

    def _create_group(self, profile: Profile, ready: Ready) -> WorkerGroup:
        queues, _, _, node_id, _ = profile
        node = self.nodes.get(node_id)
        if node is None:
            node = self.nodes[node_id] = WorkerNode(node_id)
        group = self.by_profile[profile] = node.groups[profile] = WorkerGroup(profile, node)
        for queue in queues:
            self.by_queue.setdefault(queue, []).append(group)
            for partition in ready.by_queue.get(queue, ()):
                self._link(group, partition)
        return group

    def _remove_group(self, group: WorkerGroup, ready: Ready) -> None:
        queues = group.profile[0]
        del self.by_profile[group.profile]
        del group.node.groups[group.profile]
        if not group.node.groups:
            del self.nodes[group.node.id]
        for queue in queues:
            siblings = self.by_queue[queue]
            siblings.remove(group)
            if not siblings:
                del self.by_queue[queue]
        for partition in group.partitions:
            partition.groups.remove(group)
            pool = partition.pools[group.pool_key]
            if not pool.remove(group).places:
                self.teams.pop(group.team_key(partition), None)
            if not pool.groups:
                del partition.pools[group.pool_key]
            ready.close_if_idle(partition)

    def _link(self, group: WorkerGroup, partition: QueuePartition) -> None:
        """Let *group* serve *partition*, if the group has all required tags."""
        if all(tag in group.tags for tag in partition.key[1]):
            group.partitions.append(partition)
            partition.groups.append(group)
            pool = partition.pools.get(group.pool_key)
            if pool is None:
                pool = partition.pools[group.pool_key] = Pool(partition, group)
            key = group.team_key(partition)
            pool.add(group, self.teams.get(key) or self.teams.setdefault(key, Ranking()))
