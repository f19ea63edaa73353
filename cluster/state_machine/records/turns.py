"""Weighted fair scheduling between the tenants of a queue, and between queues.

Each tenant has a counter, which grows whenever one of the tenant's tasks starts. The higher the
tenant's weight, the less the counter grows. The tenant with the lowest counter is next. If several
tenants have the lowest counter, the one whose counter was set first is next.

When a tenant with no waiting tasks submits one, its counter is set as if one of its tasks had just
started. So a tenant cannot get ahead of the others by submitting its tasks one at a time.

If queues have weights, the next queue is chosen in the same way, with a counter for each queue.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quorate.base.values.rule_versions import ONE_ORDER_FROM
from quorate.cluster.state_machine.records.limiters import Waiter
from quorate.cluster.state_machine.records.ready.turn_order import TurnOrder

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.ready.sub_queues import QueuePartition, TaskList

_STRIDE = 1 << 20  # How much the counter of a tenant with weight 1 grows for each task.
# A multiplier for packing several numbers into `Tenant.rank`. It is larger than any counter, and
# than any difference between two `Task.sort_key` values.
_ROUND = 1 << 64


class Tenant:
    """A tenant that has waiting tasks in a queue."""

    __slots__ = ("lists", "rank", "ranked", "served", "since")

    def __init__(self, served: int, since: int) -> None:
        # The lists (`SubQueue` or `Lane`) that hold the tenant's pending tasks.
        self.lists: dict[TaskList, None] = {}
        # The lists and `TenantGroup`s that are sorted by the current `rank`, with their partitions.
        self.ranked: dict[Waiter, QueuePartition] = {}
        self.set(served, since)

    def note_sorted(self, listed: Waiter, partition: QueuePartition, sort_key: int | None) -> None:
        """Record that *listed* is now sorted by the rank; if *sort_key* is None, that it is not."""
        if partition.outdated:
            partition.outdated.pop(listed, None)
        if sort_key is None:
            self.ranked.pop(listed, None)
        else:
            self.ranked[listed] = partition

    def set(self, served: int, since: int) -> None:
        """Set the tenant's counter to *served*.

        *since* breaks ties between equal counters. It is the value that `Tenants.starts` had when
        the tenant's latest task started, or for a new tenant, when its first task arrived.
        """
        self.served = served
        self.since = since
        # Tasks are sorted by `rank + task.sort_key`. This orders them by tenant first, and then by
        # their position in the queue.
        self.rank = (served * _ROUND + since) * _ROUND


class Tenants:
    """The tenants of one queue that have waiting tasks. None stands for tasks without a tenant."""

    __slots__ = ("_order", "by_name", "clock", "starts", "weights")

    def __init__(self, weights: Mapping[str, int]) -> None:
        self.weights = weights
        # The virtual time: the highest counter with which any tenant has started a task.
        self.clock = 0
        self.starts = 0  # How many tasks have started, and how many tenants have joined.
        self.by_name: dict[str | None, Tenant] = {}
        self._order: TurnOrder | None = None

    def join(self, name: str | None, task_list: TaskList, version: int) -> Tenant:
        """Record that the task list *task_list* belongs to the tenant *name*. Return the tenant."""
        tenant = self.by_name.get(name)
        if tenant is None:
            if version >= ONE_ORDER_FROM:  # Under earlier rules, two tenants can have equal turns.
                self.starts += 1
            tenant = self.by_name[name] = Tenant(self.clock + self._step(name), self.starts)
        tenant.lists[task_list] = None
        return tenant

    def leave(self, name: str | None, task_list: TaskList) -> None:
        """Remove the task list *task_list*, which has become empty, from the tenant *name*."""
        tenant = self.by_name[name]
        del tenant.lists[task_list]
        if not tenant.lists:
            del self.by_name[name]

    def serve(self, name: str | None) -> None:
        """Advance a tenant's counter when one of its tasks starts.

        Call this before removing the task from its sub-queue. Suspects (tasks whose worker was
        lost) wait in separate sub-queues, which are not in `Tenant.lists`.
        """
        tenant = self.by_name.get(name)
        if tenant is None:
            return  # The task was a suspect, and the tenant has no other tasks.
        # The new counter is based on `clock`, so a tenant that was blocked for a while cannot catch
        # up at the expense of the others.
        self.clock = max(self.clock, tenant.served)
        if len(self.by_name) == 1:
            return  # It has no competitor, so its rank need not change.
        self.starts += 1
        tenant.set(self.clock + self._step(name), self.starts)
        for listed, partition in tenant.ranked.items():
            partition.outdated[listed] = None
        tenant.ranked.clear()
        if self._order is not None:
            self._order.place_tenant(tenant)

    def order(self) -> TurnOrder:
        """All task lists in scheduling order. Few queues need that, so the first call sorts."""
        if self._order is None:
            self._order = TurnOrder(self.by_name.values())
        return self._order

    def note_tasks(self, task_list: TaskList) -> None:
        """Record that a task list has gained or lost tasks."""
        if self._order is not None:
            self._order.place(task_list)

    def _step(self, name: str | None) -> int:
        return _STRIDE // (self.weights.get(name, 1) if name is not None else 1)


class QueueTurns:
    """The fair scheduling state of the queues.

    It is used only if at least one queue has a weight other than 1, or is served round robin.
    """

    __slots__ = ("clock", "round_robin", "weighted")

    def __init__(self) -> None:
        self.clock = 0
        self.weighted = 0  # How many queues have a weight other than 1.
        # For each queue that has any, its active workers with `is_round_robin`.
        self.round_robin: dict[str, int] = {}

    def first(self) -> int:
        """The initial value of `Queue.served` for a new queue."""
        return self.clock + _STRIDE

    def serve(self, served: int, weight: int) -> int:
        """Count a task that starts, and return the new counter of its queue."""
        self.clock = max(self.clock, served)
        return self.clock + _STRIDE // weight
