"""Finds the next task to lease, as `docs/internals/scheduler.md` defines it. It leases nothing.

A *source* is a sub-queue, or a pool of workers with the tasks that it serves. A task that can start
is in a source that has changed since the last pass (`WorkerGroups.fresh`), or in a line of a limit
that has free units. The *agenda* keeps these sources and lines in heaps, each sorted by
`TaskList.order`. A lease only ever moves a source back in its heap, so an outdated key is corrected
when it comes to the top. `precedence.py` chooses between the heaps.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush

from quorate.cluster.state_machine.flow_control import saver_search, savings, usage
from quorate.cluster.state_machine.flow_control.lines import LimitLine
from quorate.cluster.state_machine.flow_control.savings import Saving
from quorate.cluster.state_machine.records.limiters import Waiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready import precedence
from quorate.cluster.state_machine.records.ready.sub_queues import (
    QueuePartition,
    SubQueue,
    TaskList,
)
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.ready.worker_pools import Pool
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.scheduling import batches
from quorate.cluster.state_machine.scheduling.hidden_lists import HiddenLists, task_to_lease
from quorate.cluster.state_machine.state import State

Source = SubQueue | Pool
# What a heap is for: one partition of started work, one queue that is shared fairly, or with None,
# all other queues.
_Subject = QueuePartition | Queue | None
_Heap = list[tuple[int, int]]  # Orders, each with the position of an item.


class Agenda:
    """The sources and lines of one pass. It is valid while tasks only start; then call `close`."""

    __slots__ = ("_heaps", "_hidden", "_items", "_orders", "_positions", "_state")

    def __init__(self, state: State) -> None:
        self._state = state
        self._hidden = HiddenLists(state)
        # Items cannot be compared, so heap entries name them by their position in this list.
        self._items: list[Source | LimitLine] = []
        self._positions: dict[Source | LimitLine, int] = {}
        # The current order at each position; None if the item has nothing to start. A heap entry
        # with another order is outdated.
        self._orders: list[int | None] = []
        self._heaps: dict[_Subject, _Heap] = {}
        for line in usage.begin_opening(state):
            self._add_line(line)

    def next_sub_queue(self) -> SubQueue | None:
        """The sub-queue whose next task is the one to lease; None if no task can start."""
        fresh = self._state.groups.fresh
        self._hidden.show_changed(fresh)
        for source in fresh:
            if isinstance(source, SubQueue):
                self._add_source(source)
            elif source.available.first is not None:
                self._add_group(source)
        fresh.clear()
        fronts: list[SubQueue] = []
        for subject, heap in list(self._heaps.items()):
            front = self._front(heap)
            if front is None:
                del self._heaps[subject]
            else:
                fronts.append(front)
        return precedence.first_of(fronts) if fronts else None

    def close(self) -> None:
        """Show all lists, and leave the unfinished sources in `fresh` for the next agenda."""
        groups = self._state.groups
        self._hidden.show_all(groups.fresh if self._heaps else groups.yielded)
        for item, order in zip(self._items, self._orders, strict=True):
            if order is not None and isinstance(item, SubQueue):
                groups.fresh[item] = None
            elif order is not None and isinstance(item, Pool):
                groups.mark_partition(item.partition, self._state.ready)
        usage.end_opening(self._state)
        if not self._heaps:
            groups.fresh.clear()  # What the lines have not reached cannot start.

    def _front(self, heap: _Heap) -> SubQueue | None:
        """The first sub-queue in *heap* whose next task can start.

        On the way, this corrects outdated entries, opens lines, and hides the lists that must wait.
        """
        while heap:
            order, at = heap[0]
            item = self._items[at]
            if order != self._orders[at]:
                heappop(heap)
                continue
            if isinstance(item, LimitLine):
                if order == item.first_order():
                    self._add_opened(item.open_front())
                self._add_line(item)
                continue
            sub_queue = _next_in(item)
            if (
                sub_queue is not None
                and sub_queue.order == order
                and not self._hide_if_waiting(sub_queue)
            ):
                return sub_queue
            self._add_source(item)
        return None

    def _hide_if_waiting(self, sub_queue: SubQueue) -> bool:
        """If the next task must wait despite free slots and units, hide it and return True."""
        task = sub_queue.next_task()
        assert task is not None, "a sub-queue that is ready to be served must have a task"
        chosen = task_to_lease(self._state, task)
        if chosen is None:
            self._hidden.hide_for_notifications(task)
            return True
        if chosen is task and task.spec.has_limiters:
            saving = saver_search.saving_against(self._state, task, self._hidden.findings)
            if saving is not None:
                self._hidden.hide_for(saving, task, with_bundle=_holds_behind(saving, task))
                return True
        if batches.awaits_reports(self._state, task):
            self._hidden.hide_for_reports(task)
            return True
        return False

    def _add_group(self, group: WorkerGroup) -> None:
        for partition in group.partitions:
            if partition.in_order.first is not None:
                self._add_source(partition.pools[group.pool_key])

    def _add_opened(self, opened: Iterable[Waiter]) -> None:
        for waiter in opened:
            if isinstance(waiter, QueuePartition):
                for pool in waiter.pools.values():
                    self._add_source(pool)
            else:
                assert isinstance(waiter, TaskList), "only partitions and lists have limiters"
                self._add_source(waiter.offered_in())

    def _add_source(self, source: Source) -> None:
        sub_queue = _next_in(source)
        if sub_queue is None:
            self._put(source, None, None)
        elif sub_queue.partition.started_priority is not None:
            self._put(source, sub_queue.order, sub_queue.partition)
        else:
            queue = sub_queue.queue
            self._put(source, sub_queue.order, queue if queue.is_shared_fairly else None)

    def _add_line(self, line: LimitLine) -> None:
        self._put(line, line.first_order(), line.queue)

    def _put(self, item: Source | LimitLine, order: int | None, subject: _Subject) -> None:
        """Give *item* a new order in the heap of *subject*. An order of None withdraws the item."""
        at = self._positions.get(item)
        if at is None:
            at = self._positions[item] = len(self._items)
            self._items.append(item)
            self._orders.append(None)
        if order is not None and order != self._orders[at]:
            heappush(self._heaps.setdefault(subject, []), (order, at))
        self._orders[at] = order


def _next_in(source: Source) -> SubQueue | None:
    """The source's first sub-queue that its limits admit and that has a worker with a free slot."""
    if isinstance(source, Pool):
        has_slot = not source.node.is_suspended and source.least_loaded() is not None
        return source.next_sub_queue() if has_slot else None
    return source.best() if savings.has_worker(source, with_slot=True) else None


def _holds_behind(saving: Saving, task: Task) -> bool:
    """Whether the saver is also ahead of all tasks that are behind *task* in its list's bundle."""
    saver, queue = saving.saver, task.spec.queue_record
    if saver is None or saver.spec.queue_record is queue:
        return True
    is_per_tenant_limit = saving.limiter.siblings is not None
    is_one_tenant = queue.tenants is None or is_per_tenant_limit
    return is_one_tenant and not queue.turns.weighted
