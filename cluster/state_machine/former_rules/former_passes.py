"""The scheduler's passes in the rule versions before `ONE_ORDER_FROM`. Released rules never change.

A *source* is a sub-queue, a worker group or a pool that may have a task to lease. The order of
leases depends on which sources have changed, and on the thresholds of the indexes. The task with
the lowest sort key goes first. But in a queue with tenants, only the task of the tenant whose turn
it is competes. A worker group chooses among its own queues.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from typing import Final

from quorate.base.values.rule_versions import POOLS_FROM, TENANT_TURNS_FROM
from quorate.cluster.state_machine.flow_control import saver_search, savings, usage
from quorate.cluster.state_machine.flow_control.lines import LimitLine, TenantLine
from quorate.cluster.state_machine.records.limiters import Waiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.sub_queues import (
    QueuePartition,
    SubQueue,
    TaskList,
)
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.ready.worker_pools import Pool
from quorate.cluster.state_machine.scheduling import assignments
from quorate.cluster.state_machine.scheduling.hidden_lists import HiddenLists
from quorate.cluster.state_machine.state import State

_AT_ONCE: Final = -(1 << 61)  # Lower than all sort keys.

Source = SubQueue | WorkerGroup | Pool  # Its method `best` names the sub-queue to serve next.
_Heap = list[tuple[int, int]]  # Keys, each with the position of an item. A key may be outdated.


def match(state: State, token_max: int) -> None:
    """Like `scheduler.match`. A pass that stops early leaves its sources in `fresh`."""
    fresh = state.groups.fresh
    has_savings = bool(state.groups.yielded)
    if has_savings:
        fresh.update(state.groups.yielded)
        state.groups.yielded.clear()
    while fresh or state.flow.opening:
        token, units_left = state.newest_token, state.units_left
        hidden = HiddenLists(state)
        opening = usage.begin_opening(state) if state.flow.opening else None
        has_pools = state.machine_version >= POOLS_FROM
        sources = _sources_of(state, fresh) if has_pools else _sources_without_pools(fresh)
        # This iteration can add new items to `fresh`. For example, when a task expires, the next
        # task with the same ordering key becomes available.
        fresh.clear()
        if len(sources) == 1 and not opening:
            (source,) = sources
            while (best := source.best()) is not None and _serve(state, best, token_max, hidden):
                pass
        else:
            agenda = _Agenda(state, sources, opening or [], has_savings=has_savings)
            while (best := agenda.take()) is not None:
                if _serve(state, best, token_max, hidden):
                    agenda.put_back()
        if state.flow.opening:
            usage.end_opening(state)
        # A task that started or expired may have ended a saving.
        is_changed = token != state.newest_token or units_left != state.units_left
        hidden.show_all(fresh if is_changed else state.groups.yielded)
        if not state.units_left or state.newest_token >= token_max:
            # Stop early. The unfinished sources go before those that this iteration has added.
            added = list(fresh)
            fresh.clear()
            fresh.update(dict.fromkeys(_left_over(sources) + added))
            return


def _serve(state: State, sub_queue: SubQueue, token_max: int, hidden: HiddenLists) -> bool:
    """Lease, end or hide the sub-queue's first task; False if it must wait."""
    worker = assignments.least_loaded(sub_queue)
    if worker is None or state.newest_token == token_max:
        return False
    task = sub_queue.next_task()
    assert task is not None, "a sub-queue that is ready to be served must have a task"
    if task.spec.has_limiters and not assignments.is_expired(state, task):
        saving = saver_search.saving_against(state, task, hidden.findings)
        if saving is not None:
            hidden.hide_for(saving, task, with_bundle=True)
            return True
    return assignments.assign(state, task, sub_queue, worker)


class _Turns:
    """The sources and lines whose next task is in one queue with tenants, by `TaskList.order`."""

    __slots__ = ("at", "heap", "sort_key")

    def __init__(self, at: int) -> None:
        self.at = at  # Its own position in `_Agenda._items`.
        self.heap: _Heap = []
        self.sort_key: int | None = None  # Of its one valid entry in the agenda's heap, if any.


class _Agenda:
    """The *sources* of one pass. When the front of one of *lines* is next, it is added to them."""

    __slots__ = ("_has_savings", "_heap", "_items", "_sources", "_state", "_taken", "_turns")

    def __init__(
        self, state: State, sources: list[Source], lines: list[LimitLine], *, has_savings: bool
    ) -> None:
        """*has_savings* says whether any task has yielded in the last pass."""
        self._has_savings = has_savings
        self._state = state
        self._sources = sources
        self._items: list[Source | LimitLine | _Turns] = []
        self._heap: _Heap = []
        self._turns: dict[Queue, _Turns] = {}
        self._taken = 0  # The position in `_items` of the source that was taken last.
        self._add(lines)
        self._add(sources)

    def take(self) -> SubQueue | None:
        """Remove the source that is next, and return its sub-queue; None if no source is left."""
        while self._heap:
            sort_key, at = heappop(self._heap)
            item = self._items[at]
            if not isinstance(item, _Turns):
                sub_queue = self._visit(sort_key, at)
            else:
                sub_queue = self._take_turn(item) if sort_key == item.sort_key else None
            if sub_queue is not None:
                return sub_queue
        return None

    def put_back(self) -> None:
        """Keep the source that was taken last, because it may have more tasks."""
        self._enqueue(self._taken)

    def _take_turn(self, turns: _Turns) -> SubQueue | None:
        """The sub-queue whose turn it is, unless a task of another queue may be older."""
        turns.sort_key = _AT_ONCE  # No key is lower, so `_enqueue_turns` adds no entry for now.
        sub_queue: SubQueue | None = None
        while sub_queue is None and turns.heap:
            order, at = heappop(turns.heap)
            sub_queue = self._visit(order, at)
        turns.sort_key = None
        if sub_queue is None or sub_queue.sort_key is None:
            return None
        if self._heap and self._heap[0][0] < sub_queue.sort_key and self._could_start(sub_queue):
            # Another item may have an older task, so put the source back.
            heappush(turns.heap, (sub_queue.order, self._taken))
            self._enqueue_turns(turns, sub_queue.sort_key)
            return None
        self._enqueue_turns(turns, _AT_ONCE)
        return sub_queue

    def _could_start(self, sub_queue: SubQueue) -> bool:
        """Whether the next task could start. If not, other tenants must not wait behind it."""
        task = sub_queue.next_task()
        assert task is not None, "a sub-queue that is ready to be served must have a task"
        return savings.has_worker(sub_queue, with_slot=True) and not (
            self._has_savings and saver_search.saving_against(self._state, task)
        )

    def _visit(self, key: int, at: int) -> SubQueue | None:
        """Take a source, or open a line's front. If *key* is outdated, only list the item anew."""
        item = self._item(at)
        if isinstance(item, LimitLine):
            if key == item.first_order():
                opened = _sources_of(self._state, _sources_of_waiters(item.open_front()))
                self._sources.extend(opened)
                self._add(opened)
            self._enqueue(at)
        elif (sub_queue := item.best()) is not None:
            if key == self._key_of(sub_queue):
                self._taken = at
                return sub_queue
            self._push(self._key_of(sub_queue), at, sub_queue.queue, sub_queue.sort_key or 0)
        return None

    def _add(self, items: Iterable[Source | LimitLine]) -> None:
        for item in items:
            self._items.append(item)
            self._enqueue(len(self._items) - 1)

    def _item(self, at: int) -> Source | LimitLine:
        item = self._items[at]
        assert not isinstance(item, _Turns), "turns do not contain other turns"
        return item

    def _enqueue(self, at: int) -> None:
        item = self._item(at)
        if isinstance(item, LimitLine):
            queue = item.queue if isinstance(item, TenantLine) else None
            self._push(item.first_order(), at, queue, _AT_ONCE)
        elif (sub_queue := item.best()) is not None:
            self._push(self._key_of(sub_queue), at, sub_queue.queue, sub_queue.sort_key or 0)

    def _key_of(self, sub_queue: SubQueue) -> int | None:
        has_turns = self._state.machine_version >= TENANT_TURNS_FROM
        return sub_queue.order if has_turns else sub_queue.sort_key

    def _push(self, key: int | None, at: int, queue: Queue | None, sort_key: int) -> None:
        """Add an item to the heap, or to the `_Turns` of its queue, which sort by *sort_key*."""
        if key is None:
            return
        has_turns = self._state.machine_version >= TENANT_TURNS_FROM
        if queue is None or queue.tenants is None or not has_turns:
            heappush(self._heap, (key, at))
            return
        turns = self._turns.get(queue)
        if turns is None:
            turns = self._turns[queue] = _Turns(len(self._items))
            self._items.append(turns)
        heappush(turns.heap, (key, at))
        self._enqueue_turns(turns, sort_key)

    def _enqueue_turns(self, turns: _Turns, sort_key: int) -> None:
        if turns.sort_key is None or sort_key < turns.sort_key:
            turns.sort_key = sort_key
            heappush(self._heap, (sort_key, turns.at))


def _sources_of(state: State, fresh: Iterable[SubQueue | WorkerGroup]) -> list[Source]:
    """The sub-queues, worker groups and pools to serve.

    With fair scheduling, or while started work is waiting, another task may have to go before those
    of a sub-queue. Only its workers can tell, so they replace it. Tasks are then not leased in the
    order of their sort keys, so every node must have the groups and pools in the same order.
    """
    sources: list[Source] = []
    choosers: dict[WorkerGroup | Pool, None] = {}
    for source in fresh:
        if isinstance(source, WorkerGroup):
            if source.members:
                choosers[source] = None
        elif source.best() is None:
            continue
        elif state.ready.started or source.queue.is_shared_fairly:
            for pool in source.partition.pools.values():
                choosers[pool.only or pool] = None
        else:
            sources.append(source)
    in_order = list(choosers)
    if len(in_order) > 1:
        in_order.sort(key=_by_identity)
    sources.extend(in_order)
    return sources


def _by_identity(source: WorkerGroup | Pool) -> tuple[object, ...]:
    if isinstance(source, Pool):
        return 1, source.partition.key, source.key
    return 0, source.profile


def _left_over(sources: list[Source]) -> list[SubQueue | WorkerGroup]:
    """What an unfinished pass leaves for the next one. Snapshots cannot name pools."""
    left: list[SubQueue | WorkerGroup] = []
    for source in sources:
        if isinstance(source, Pool):
            left.extend(source.partition.sorted_sub_queues())
        else:
            left.append(source)
    return left


def _sources_without_pools(fresh: dict[SubQueue | WorkerGroup, None]) -> list[Source]:
    """`_sources_of` before `POOLS_FROM`.

    A queue may have switched to fair scheduling after one of its sub-queues was added to *fresh*.
    That sub-queue is then replaced by its worker groups, because only a worker group compares the
    sub-queues of all tenants.
    """
    sources: list[Source] = []
    for source in fresh:
        if (
            isinstance(source, SubQueue)
            and source.queue.is_shared_fairly
            and source.sort_key is not None
        ):
            sources.extend(source.partition.groups)
        else:
            sources.append(source)
    return sources


def _sources_of_waiters(opened: list[Waiter]) -> list[SubQueue | WorkerGroup]:
    """Where the scheduler finds the tasks of these waiters."""
    found: list[SubQueue | WorkerGroup] = []
    for waiter in opened:
        if isinstance(waiter, QueuePartition):
            # Both lead to all tasks of the partition, so take the shorter list.
            has_few = len(waiter.in_order) <= len(waiter.groups)
            found.extend(waiter.sorted_sub_queues() if has_few else waiter.groups)
        else:
            assert isinstance(waiter, TaskList), (
                "only partitions, lanes and sub-queues have limiters"
            )
            found.append(waiter.offered_in())
    return found
