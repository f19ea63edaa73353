"""All task lists of a queue that has tenants, in the order in which they would be served.

It includes the lists that limits block, and those of all partitions. A limiter finds its next
waiter here (`flow_control/lines.py`). A tenant's turn moves only the tenant, not each of its lists.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Generic, TypeVar

from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.ready.sub_queues import TaskList
    from quorate.cluster.state_machine.records.turns import Tenant

R = TypeVar("R")


class _Keyed(Generic[R]):
    """Records in the order of keys that they do not store themselves."""

    __slots__ = ("keys", "records")

    def __init__(self) -> None:
        self.keys: dict[R, int] = {}
        self.records: Ordered[R] = Ordered(self.keys.__getitem__)

    def put(self, record: R, key: int | None) -> bool:
        """Give *record* a key, or remove it with None. Return whether that is a change."""
        former = self.keys.get(record)
        if key == former:
            return False
        if former is not None:
            self.records.remove(record)
            del self.keys[record]
        if key is not None:
            self.keys[record] = key
            self.records.add(record)
        return True


class TurnOrder:
    """Tenants by rank, and the lists of each tenant by the sort key of their first task."""

    __slots__ = ("changes", "lists", "tenants")

    def __init__(self, tenants: Iterable[Tenant]) -> None:
        self.changes = 0  # A `Walk` is valid until this number changes.
        self.tenants: _Keyed[Tenant] = _Keyed()
        self.lists: dict[Tenant, _Keyed[TaskList]] = {}
        for tenant in tenants:
            for task_list in tenant.lists:
                self.place(task_list)

    def place(self, task_list: TaskList) -> None:
        """Sort a list by its first task, or remove it if it has none."""
        tenant, first = task_list.turn, task_list.tasks.first
        assert tenant is not None, "each list in a queue with tenants must have a tenant"
        lists = self.lists.get(tenant) or self.lists.setdefault(tenant, _Keyed())
        if lists.put(task_list, None if first is None else first.sort_key):
            self.place_tenant(tenant)

    def place_tenant(self, tenant: Tenant) -> None:
        """Sort a tenant whose rank or lists have changed."""
        self.changes += 1
        lists = self.lists[tenant]
        task_list = lists.records.first
        self.tenants.put(tenant, None if task_list is None else tenant.rank + lists.keys[task_list])
        if task_list is None:
            del self.lists[tenant]


class Walk:
    """Goes through the lists of all tenants, or *only* of one. Tenants of equal rank are merged."""

    __slots__ = ("_changes", "_heap", "_newest", "_order", "_tenants")

    def __init__(self, order: TurnOrder, only: Tenant | None) -> None:
        self._order = order
        self._changes = order.changes
        self._tenants: Iterator[Tenant] = iter(order.tenants.records if only is None else [only])
        # For each tenant visited so far: its next list's order, that list, and its later lists.
        self._heap: list[tuple[int, TaskList, Iterator[TaskList]]] = []
        self._newest: Tenant | None = None  # The tenant that was added to the heap last.
        self._add_next_tenant()

    @property
    def is_valid(self) -> bool:
        """Whether the order is still the one in which the walk began."""
        return self._changes == self._order.changes

    def task_list(self) -> TaskList | None:
        """The current list; None at the end."""
        return self._heap[0][1] if self._heap else None

    def order(self) -> int:
        """What `TaskList.order` of the current list is, or would be if the list were open."""
        return self._heap[0][0]

    def step(self, *, skips_tenant: bool) -> None:
        """Go to the next list. With *skips_tenant*, leave out the rest of the current tenant."""
        _, task_list, later = heappop(self._heap)
        if not skips_tenant:
            self._push(later)
        if task_list.turn is self._newest:
            self._add_next_tenant()

    def _add_next_tenant(self) -> None:
        self._newest = tenant = next(self._tenants, None)
        if tenant is not None:
            self._push(iter(self._order.lists[tenant].records))

    def _push(self, lists: Iterator[TaskList]) -> None:
        task_list = next(lists, None)
        task = None if task_list is None else task_list.tasks.first
        if task_list is not None and task is not None:
            heappush(self._heap, (task_list.order_of(task.sort_key), task_list, lists))
