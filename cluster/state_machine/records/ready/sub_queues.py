"""Sub-queues: sorted groups of pending tasks that the same workers can run.

A *sub-queue* contains the pending tasks of one queue, type and set of required tags, so
a worker can run either all of these tasks or none. Tasks that have limits or a tenant are in
sub-queues of their own, one for each type and set of limits. Such a `LimitedSubQueue` keeps a
separate list of tasks, called a *lane*, for each tenant. If a type has many such sub-queues, the
scheduler sees them only through their `Bundle` (see `bundles.py`).

A *queue partition* contains the sub-queues that differ only in their type and limits. It sorts them
by the sort key of their first task. So a worker that accepts all types finds its next task in one
step, however many types there are.

Children and tasks with steps are *started work*. They have partitions of their own, one for each
priority, so that they can go before new tasks without counting as older than they are. In the
same way, *urgent* workflows go before other started work.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from quorate.cluster.state_machine.model import by_sort_key
from quorate.cluster.state_machine.records.limit_registry import Limits
from quorate.cluster.state_machine.records.limiters import Waiter
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.turns import Tenant
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.queues import Queue
    from quorate.cluster.state_machine.records.ready.bundles import Bundles
    from quorate.cluster.state_machine.records.ready.tenant_bundles import TenantBundle
    from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
    from quorate.cluster.state_machine.records.ready.worker_pools import Pool, PoolKey

# Queue and required tags. For started work, the priority follows, and then True if it is urgent.
# Snapshots have these keys, so those of released rules must stay as they are.
PartitionKey = tuple[Any, ...]
SuspectsKey = tuple[str, str | None, Limits, int]  # Type, tenant, limits and `suspects_max`.

by_order = attrgetter("order")


class TaskList(Waiter):
    """The base class of sub-queues and lanes: a sorted list of one tenant's pending tasks."""

    __slots__ = ("is_yielding", "order", "queue", "sort_key", "tasks", "tenant", "turn")

    def __init__(self, queue: Queue, tenant: str | None) -> None:
        super().__init__()
        self.queue = queue
        self.tenant = tenant
        # The tenant's fair scheduling state; None if the queue has no tenants.
        self.turn: Tenant | None = None
        self.tasks: Ordered[Task] = Ordered(by_sort_key)
        # The sort key of the next task; None if no task may be leased.
        self.sort_key: int | None = None
        # The key by which this list is sorted among the other lists. It equals `sort_key`, plus the
        # tenant's rank if the queue is shared fairly between tenants.
        self.order = 0
        # Whether the tasks are hidden for the current scheduler pass, because the units that they
        # need are saved for another task (`flow_control/savings.py`).
        self.is_yielding = False

    def next_sort_key(self) -> int | None:
        """The sort key of the first task, or None if no task may be leased."""
        first = self.tasks.first
        return None if first is None or self.closed_limiters or self.is_yielding else first.sort_key

    @abstractmethod
    def offered_in(self) -> SubQueue:
        """The sub-queue in which the scheduler finds these tasks."""

    def order_of(self, sort_key: int) -> int:
        """Combine the next task's *sort_key* with the tenant's rank, if there is one."""
        return sort_key if self.turn is None else self.turn.rank + sort_key


class SubQueue(TaskList):
    """Pending tasks that the same workers can run. A sub-queue without tasks is removed."""

    __slots__ = ("partition", "type")

    def __init__(self, partition: QueuePartition, type_: str, queue: Queue) -> None:
        super().__init__(queue, None)
        self.partition = partition
        self.type = type_

    @property
    def goes_by_sort_key(self) -> bool:
        """Whether its tasks neither wait for a tenant's turn nor take the turn of other tasks."""
        return self.queue.tenants is None and self.partition.started_priority is None

    def queue_of_turns(self) -> Queue | None:
        """The queue, if it is shared fairly and these tasks are not started work; else None."""
        has_turns = self.queue.is_shared_fairly and self.partition.started_priority is None
        return self.queue if has_turns else None

    def offered_in(self) -> SubQueue:
        return self

    def best(self) -> SubQueue | None:
        """Return this sub-queue, or None if it has no task that may be leased.

        `WorkerGroup` has a method of the same name, so the scheduler can treat both classes alike.
        """
        if self.sort_key is None or not self.partition.is_open:
            return None
        self.partition.sorted_sub_queues()  # This brings `order` up to date.
        return self

    def next_task(self) -> Task | None:
        """The task to lease next."""
        return self.tasks.first

    def refresh(self) -> None:
        """Re-sort this sub-queue within its queue partition.

        Call this when its first task changes, or when one of its limiters opens or closes.
        """
        sort_key = self.next_sort_key()
        partition = self.partition
        # A single sub-queue needs no sorting.
        must_move = sort_key is None or self.sort_key is None or partition.count != 1
        if must_move and self.sort_key is not None:
            partition.in_order.remove(self)
        self.sort_key = sort_key
        if sort_key is not None:
            self.order = self.order_of(sort_key)
            if must_move:
                partition.in_order.add(self)
        if self.turn is not None:
            self.turn.note_sorted(self, partition, sort_key)
        if partition.closed_limiters:
            partition.refresh()


class Lane(TaskList):
    """The tasks of one tenant in a `LimitedSubQueue`. It is removed when it becomes empty."""

    __slots__ = ("bundled_in", "group", "sub_queue")

    def __init__(self, sub_queue: LimitedSubQueue, tenant: str | None) -> None:
        super().__init__(sub_queue.queue, tenant)
        self.sub_queue = sub_queue
        self.group: TenantGroup | None = None  # If set, the lane is sorted there instead.
        self.bundled_in: TenantBundle | None = None

    @property
    def is_hidden(self) -> bool:
        """Whether the lane's `TenantBundle` hides it. A hidden lane in a group keeps `sort_key`."""
        first = self.tasks.first
        return (
            self.bundled_in is not None
            and first is not None
            and self.bundled_in.hides(first.sort_key)
        )

    def offered_in(self) -> SubQueue:
        return self.sub_queue.offered_in()

    def refresh(self) -> None:
        """Re-sort this lane within its sub-queue.

        Call this when its first task changes, or when one of its limiters opens or closes.
        """
        if self.closed_limiters or self.line_queue is not None:
            self.keep_in_line()
        if self.sub_queue.bundle is not None:
            self.sub_queue.withdraw()  # Its key in the bundle may pass to a group.
        self.place()
        self.sub_queue.refresh()

    def next_line_queue(self) -> Queue | None:
        return self.sub_queue.queue_of_turns()

    def place(self) -> None:
        """Sort this lane into its sub-queue, or into a `TenantGroup` if that saves work.

        A group is used in a bundle, if the tenant has more lists than the sub-queue has lanes.
        """
        sub_queue, turn = self.sub_queue, self.turn
        if self.group is not None:
            self.group.remove(self)
        elif self.sort_key is not None:
            sub_queue.in_order.remove(self)
        self.sort_key = sort_key = self.next_sort_key()
        if sort_key is not None:
            bundle = sub_queue.bundle
            if bundle is not None and turn is not None and len(turn.lists) > len(sub_queue.lanes):
                bundle.group_of(turn, is_blocked=sub_queue.is_blocked).add(self)
            elif self.is_hidden:
                self.sort_key = sort_key = None
            else:
                self.order = self.order_of(sort_key)
                sub_queue.in_order.add(self)
        if sort_key is None and self.tasks.first is not None:
            sub_queue.closed[self] = None
        elif self in sub_queue.closed:
            del sub_queue.closed[self]
        if turn is not None:
            turn.note_sorted(self, sub_queue.partition, sort_key if self.group is None else None)
        if self.bundled_in is not None:
            self.bundled_in.note_placed(self)


class LimitedSubQueue(SubQueue):
    """A sub-queue whose tasks all use the same limits.

    It has one task list (`Lane`) for each tenant.
    """

    __slots__ = ("bundle", "closed", "grouped", "in_order", "lanes", "limits", "listed_in")

    def __init__(self, partition: QueuePartition, type_: str, queue: Queue, limits: Limits) -> None:
        super().__init__(partition, type_, queue)
        self.limits = limits
        self.lanes: dict[str | None, Lane] = {}  # By tenant.
        # The lanes whose tasks are not blocked by a per-tenant limit, in scheduling order.
        self.in_order: Ordered[Lane] = Ordered(by_order)
        self.grouped: dict[Lane, TenantGroup] = {}  # The open lanes that are in a group instead.
        self.closed: dict[Lane, None] = {}  # All other lanes.
        self.bundle: Bundle | None = None
        self.listed_in: Ordered[BundleEntry] | None = None  # One of the lists of its bundle.

    @property
    def is_blocked(self) -> bool:
        """Whether its own limiters, or a saving, keep all its lanes from starting."""
        return self.closed_limiters > 0 or self.is_yielding

    def first_lane(self) -> Lane | None:
        """The open lane that is next in scheduling order, whether or not it is in a group."""
        self.partition.sorted_sub_queues()  # This brings the order of the lanes up to date.
        first = self.in_order.first
        for lane in self.grouped:
            is_earlier = first is None or _current_order(lane) < _current_order(first)
            if is_earlier and not lane.is_hidden:
                first = lane
        return first

    def offered_in(self) -> SubQueue:
        return self if self.bundle is None else self.bundle

    def best(self) -> SubQueue | None:
        # A member of a bundle does not know whether the common limits are open.
        return super().best() if self.bundle is None else None

    def refresh(self) -> None:
        self.keep_in_line()
        bundle = self.bundle
        if bundle is None:
            super().refresh()
            return
        self.withdraw()
        if self.grouped:
            self.regroup()
        lane = self.in_order.first
        if lane is not None:
            self.sort_key, self.order = self.next_sort_key(), lane.order
            self.listed_in = bundle.blocked if self.sort_key is None else bundle.in_order
            self.listed_in.add(self)
        bundle.refresh()

    def regroup(self) -> None:
        """Move the lanes that are in the wrong group. Call `withdraw` first."""
        is_blocked = self.is_blocked
        for lane, group in list(self.grouped.items()):
            if group.bundle is not self.bundle or group.is_blocked != is_blocked:
                lane.place()

    def next_line_key(self) -> int | None:
        lane = self.in_order.first
        is_sorted = self.bundle is None and self.goes_by_sort_key
        return lane.sort_key if lane is not None and is_sorted else None

    def next_line_queue(self) -> Queue | None:
        return self.queue_of_turns() if self.bundle is None else None

    def withdraw(self) -> None:
        """Leave the sorted list of the bundle or the partition, until the next `refresh`."""
        if self.listed_in is not None:
            self.listed_in.remove(self)
        elif self.sort_key is not None:
            self.partition.in_order.remove(self)
        self.sort_key = self.listed_in = None

    def next_task(self) -> Task | None:
        lane = self.in_order.first
        return None if lane is None else lane.tasks.first

    def next_sort_key(self) -> int | None:
        lane = self.in_order.first
        return None if lane is None or self.closed_limiters or self.is_yielding else lane.sort_key

    def order_of(self, sort_key: int) -> int:
        lane = self.in_order.first
        return sort_key if lane is None else lane.order


class TenantGroup(Waiter):
    """One tenant's lanes in a bundle: either those in blocked sub-queues, or all the others.

    A tenant's rank changes with each of its tasks that starts. That moves only the group, because
    the order of its lanes stays the same. Whether a lane is in a group affects no decision.
    """

    __slots__ = ("bundle", "in_order", "is_blocked", "order", "sort_key", "turn")

    def __init__(self, bundle: Bundle, turn: Tenant, *, is_blocked: bool) -> None:
        super().__init__()
        self.bundle = bundle
        self.turn = turn
        self.is_blocked = is_blocked
        self.in_order: Ordered[Lane] = Ordered(by_sort_key)
        self.sort_key: int | None = None  # This and `order` are as in `TaskList`.
        self.order = 0

    def add(self, lane: Lane) -> None:
        """Add an open lane. Refresh the bundle afterwards."""
        lane.group = lane.sub_queue.grouped[lane] = self
        self.in_order.add(lane)
        if self.in_order.first is lane:
            self._sort()

    def remove(self, lane: Lane) -> None:
        """Undo `add`. The group is removed with its last lane."""
        lane.group = None
        del lane.sub_queue.grouped[lane]
        was_first = self.in_order.first is lane
        self.in_order.remove(lane)
        if was_first:
            self._sort()
        if self.in_order.first is None:
            del self.bundle.groups[self.turn, self.is_blocked]

    def refresh(self) -> None:
        self._sort()
        self.bundle.refresh()

    def _sort(self) -> None:
        listed_in = self.bundle.blocked if self.is_blocked else self.bundle.in_order
        if self.sort_key is not None:
            listed_in.remove(self)
        lane = self.in_order.first
        self.sort_key = None
        if lane is not None and not lane.is_hidden:
            self.sort_key, self.order = lane.sort_key, _current_order(lane)
            listed_in.add(self)
        self.turn.note_sorted(self, self.bundle.partition, self.sort_key)


BundleEntry = LimitedSubQueue | TenantGroup  # Both have their open lanes in `in_order`.


class Bundle(SubQueue):
    """Sub-queues that wait together for their common *limits*. An empty bundle is removed."""

    __slots__ = ("blocked", "by_tenant", "demand", "groups", "in_order", "limits", "size")

    def __init__(self, like: SubQueue, limits: Limits, demand: int) -> None:
        super().__init__(like.partition, like.type, like.queue)
        self.limits = limits
        self.demand = demand  # How many units each task needs, of all its limits together.
        self.size = 0  # The number of members.
        # The members and groups that list a lane, in scheduling order: those that wait only for the
        # common limits, and those that a member's own limits block.
        self.in_order: Ordered[BundleEntry] = Ordered(by_order)
        self.blocked: Ordered[BundleEntry] = Ordered(by_order)
        self.groups: dict[tuple[Tenant, bool], TenantGroup] = {}
        self.by_tenant: dict[str | None, TenantBundle] = {}  # Of the tenants that have limiters.

    def group_of(self, turn: Tenant, *, is_blocked: bool) -> TenantGroup:
        """Return a tenant's group, creating it if necessary. The caller must add a lane."""
        group = self.groups.get((turn, is_blocked))
        if group is None:
            group = self.groups[turn, is_blocked] = TenantGroup(self, turn, is_blocked=is_blocked)
        return group

    def first_lane(self) -> Lane | None:
        """The next lane among those that wait only for the common limits."""
        first = self.in_order.first
        return None if first is None else first.in_order.first

    def next_task(self) -> Task | None:
        lane = self.first_lane()
        return None if lane is None else lane.tasks.first

    def next_sort_key(self) -> int | None:
        first = self.in_order.first
        return None if first is None or self.closed_limiters or self.is_yielding else first.sort_key

    def order_of(self, sort_key: int) -> int:
        member = self.in_order.first
        return sort_key if member is None else member.order


class QueuePartition(Waiter):
    """The sub-queues of one queue whose tasks require the same tags.

    A queue partition is removed when it has neither sub-queues nor worker groups.
    """

    __slots__ = (
        "bundles",
        "count",
        "groups",
        "in_order",
        "is_main",
        "is_paused",
        "is_urgent",
        "key",
        "limited",
        "outdated",
        "pools",
        "started_priority",
        "sub_queues",
        "suspects",
    )

    def __init__(self, key: PartitionKey, *, is_paused: bool) -> None:
        super().__init__()
        self.key = key
        # The key is (queue, tags), then the priority for started work, then True if it is urgent.
        self.started_priority: int | None = key[2] if key[2:] else None
        self.is_urgent: bool = len(key) > 3
        self.is_main = key[1:] == ((),)  # Whether it has the new tasks that require no tags.
        self.is_paused = is_paused  # Whether the queue is paused, so that no task is leased.
        self.sub_queues: dict[str, SubQueue] = {}  # By type.
        self.limited: dict[str, dict[Limits, LimitedSubQueue]] = {}  # By type and limits.
        self.bundles: dict[str, Bundles] = {}  # For the types with many sub-queues in `limited`.
        # The sub-queues of suspects (tasks that may have crashed a worker), not in `in_order`.
        self.suspects: dict[SuspectsKey, SubQueue] = {}
        self.count = 0  # The number of sub-queues, not counting sub-queues of suspects.
        self.in_order: Ordered[SubQueue] = Ordered(by_order)
        # The lists whose tenant's rank has changed since they were sorted: see `sorted_sub_queues`.
        self.outdated: dict[Waiter, None] = {}
        # The worker groups that serve this queue and have the required tags. Some may serve only
        # certain types.
        self.groups: list[WorkerGroup] = []
        self.pools: dict[PoolKey, Pool] = {}  # Each of these groups is in one pool.

    @property
    def is_open(self) -> bool:
        """Whether tasks may be leased."""
        return not self.is_paused and not self.closed_limiters

    @property
    def is_idle(self) -> bool:
        """Whether the partition has neither tasks nor workers."""
        return not (self.count or self.groups or self.suspects)

    def refresh(self) -> None:
        self.keep_in_line()

    def next_line_key(self) -> int | None:
        first = self.in_order.first
        # Tasks with limits could be in another line too, or save units (`savings.py`).
        if first is None or self.limited or not first.goes_by_sort_key:
            return None
        return first.sort_key

    def next_line_queue(self) -> Queue | None:
        # All sub-queues of a partition give the same answer, so ask any one of them.
        for by_limits in self.limited.values():
            return next(iter(by_limits.values())).queue_of_turns()
        return None if self.in_order.first is None else self.in_order.first.queue_of_turns()

    def sorted_sub_queues(self) -> Ordered[SubQueue]:
        """`in_order`, after all lists of this partition are sorted by their tenants' current ranks.

        That is left until the order is needed, so a turn costs nothing in the other partitions.
        """
        while self.outdated:
            self.outdated.popitem()[0].refresh()
        return self.in_order

    def all_sub_queues(self) -> list[SubQueue]:
        """All sub-queues, except those in `suspects`."""
        limited = [
            sub_queue for by_limits in self.limited.values() for sub_queue in by_limits.values()
        ]
        return [*self.sub_queues.values(), *limited]

    def all_bundles(self) -> list[Bundle]:
        """The bundles of all types."""
        return [bundle for bundles in self.bundles.values() for bundle in bundles.by_key.values()]

    def limited_of(self, type_: str) -> Iterable[SubQueue]:
        """The sub-queues of a type in `limited`, or their bundles if they have any."""
        bundles = self.bundles.get(type_)
        return self.limited[type_].values() if bundles is None else bundles.by_key.values()

    def has_free_slot(self) -> bool:
        """Whether any of its workers has a free slot, whatever its types."""
        for pool in self.pools.values():  # noqa: SIM110 - A generator would cost more than the rest.
            if pool.least_loaded() is not None:
                return True
        return False

    def task_lists(self) -> list[TaskList]:
        """All lists that directly hold tasks: plain sub-queues and lanes, but not `suspects`."""
        task_lists: list[TaskList] = [*self.sub_queues.values()]
        for by_limits in self.limited.values():
            for sub_queue in by_limits.values():
                task_lists.extend(sub_queue.lanes.values())
        return task_lists

    def best(self, types: dict[str, None]) -> SubQueue | None:
        """The sub-queue that holds the next task to lease, among the tasks of these *types*.

        If *types* is empty, tasks of all types are considered.
        """
        if self.is_paused or self.closed_limiters:
            return None
        first = (self.sorted_sub_queues() if self.outdated else self.in_order).first
        if first is None or not types or first.type in types:
            return first
        if self.count < len(types):  # Go through the shorter of the two lists.
            for sub_queue in self.in_order:
                if sub_queue.type in types:
                    return sub_queue
            return None
        best: SubQueue | None = None
        for type_ in types:
            best = _earlier(best, self.sub_queues.get(type_))
            if type_ in self.limited:
                for limited in self.limited_of(type_):
                    best = _earlier(best, limited)
        return best


def _current_order(lane: Lane) -> int:
    """The `order` of an open lane, which is not kept up to date in a group."""
    return lane.order_of(lane.sort_key or 0)


def _earlier(best: SubQueue | None, other: SubQueue | None) -> SubQueue | None:
    if other is None or other.sort_key is None:
        return best
    return other if best is None or other.order < best.order else best
