"""Batches: several ordinary leases of one type, which share one slot of a worker.

This module chooses neither the next task nor its worker. When the scheduler has chosen an *item*
(a task that the worker runs in batches), further items ride along in the same slot. If there are
too few, the item first steps aside and *gathers*. It is still pending then, so it uses no slot, no
limit and no part of its timeout. `docs/internals/scheduler.md` has the rule.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from heapq import nsmallest
from itertools import islice
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.new_task import Batching
from quorate.cluster.state_machine.flow_control import saver_search, savings
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.model import (
    ARRIVALS_PER_MS,
    WorkerStatus,
    arrival_of,
    by_sort_key,
)
from quorate.cluster.state_machine.records.items import Item
from quorate.cluster.state_machine.records.ready.gathering import type_of
from quorate.cluster.state_machine.records.ready.sub_queues import QueuePartition, TaskList
from quorate.cluster.state_machine.records.tasks import Task, item_of
from quorate.cluster.state_machine.records.workers import Worker, ability_tags
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts, leases, transitions

BYTES_MAX = 16 << 20  # The most data that a batch with several items may have.
# The items of a batch return one by one, so each waits at least this long for the others.
REGATHER_MS: Final = 100

Condition = Callable[[State, Task], bool]  # A further condition for a task to join a batch.


def serve(state: State, task: Task, worker: Worker, batching: Batching) -> bool:
    """Lease the batch that begins with *task*, or let the task gather.

    Gathering costs one unit of the log entry's work budget. Returns False if none is left.
    """
    wait_ms = _wait_ms(state, task, batching)
    if wait_ms <= 0 or is_full(task, batching):
        if group := gathered(state, task, batching):
            _end_gathering(state, group)  # They may be earlier, so the scheduler chooses again.
        else:
            lease(state, task, worker, batching, None)
        return True
    if not state.units_left:
        return False
    state.units_left -= 1
    state.ready.remove(task)
    transitions.run_of(state, task).item = item_of(task)._replace(
        until_ms=state.now.wall_ms + wait_ms, is_per_tenant=batching.is_per_tenant
    )
    state.ready.gathering.add(task)
    group = gathered(state, task, batching)
    if len(group) >= _size_for(task, batching):
        _end_gathering(state, group)
    return True


def gathered(state: State, task: Task, batching: Batching) -> dict[Task, None]:
    """The items that are gathering, and could share a batch with *task*."""
    return state.ready.gathering.group_of(task, is_per_tenant=batching.is_per_tenant)


def is_full(task: Task, batching: Batching) -> bool:
    """Whether the tasks of the same kind and tenant as *task* would fill its batch."""
    return len(savings.list_of(task).tasks) >= _size_for(task, batching)


def awaits_reports(state: State, task: Task) -> bool:
    """Whether *task* could only begin a smaller batch than one whose outcomes are arriving.

    Each outcome frees units or a key, and would otherwise start a batch of one.
    """
    for type_, size in state.ready.gathering.ending.values():
        if type_ == type_of(task):
            limiters = state.flow.limiters_of(task.spec)
            has_capacity = all(limiter.has_capacity(size * units) for limiter, units in limiters)
            if not has_capacity or len(savings.list_of(task).tasks) < size:
                return True
    return False


def lease(
    state: State, first: Task, worker: Worker, batching: Batching, is_suitable: Condition | None
) -> None:
    """Lease *first*, and the items that can ride along and that *is_suitable* accepts."""
    first_list = savings.list_of(first)
    leases.grant(state, first, worker)
    token, tasks = state.newest_token, [first]
    size = _size_for(first, batching)
    bytes_left = BYTES_MAX - payloads.size_of(first.payload)
    for task_list in _lists(state, first, first_list, batching):
        # Each lease takes its task out of the list, so `first` moves on.
        while (task := task_list.tasks.first) is not None:
            size_with_task = min(size, item_of(task).size_max)
            if len(tasks) >= size_with_task or payloads.size_of(task.payload) > bytes_left:
                break
            if not _may_ride(state, task, batching) or _shuns(state, task, worker):
                break
            if is_suitable is not None and not is_suitable(state, task):
                break
            leases.grant(state, task, worker, is_rider=True)
            tasks.append(task)
            size = size_with_task
            bytes_left -= payloads.size_of(task.payload)
        if len(tasks) == size:
            break
    default = Item(token, len(tasks))  # The tasks without failed batches share this record.
    for member in tasks:
        item = item_of(member)
        transitions.run_of(state, member).item = (
            Item(token, len(tasks), item.failures, item.size_max) if item.failures else default
        )
        leases.count_item(state, member, worker, 1)
    leases.update_free_slots(state, worker)


def next_ms(state: State) -> int | None:
    """The wall time at which the next item has gathered long enough."""
    task = state.ready.gathering.by_deadline.first
    return None if task is None else item_of(task).until_ms


def end_due(state: State) -> bool:
    """End the gathering of a group in which an item has waited long enough."""
    task = state.ready.gathering.by_deadline.first
    if task is None or (item_of(task).until_ms or 0) > state.now.wall_ms:
        return False
    group = state.ready.gathering.group_of(task, is_per_tenant=item_of(task).is_per_tenant)
    # Each item costs a unit. The caller counts the last one.
    state.units_left -= min(state.units_left, len(group)) - 1
    _end_gathering(state, group)
    return True


def end_unbatched(state: State, workers: Iterable[Worker]) -> None:
    """End the gathering of the items that one of *workers* asks for as ordinary tasks."""
    asking = [worker for worker in workers if worker.asked and worker.status is WorkerStatus.ACTIVE]
    found: list[Task] = []
    for group in state.ready.gathering.groups.values():
        if any(_runs_singly(worker, next(iter(group))) for worker in asking):
            found.extend(group)
    _end_gathering(state, found)


def _runs_singly(worker: Worker, task: Task) -> bool:
    spec = task.spec
    if spec.type in worker.batching or (worker.types and spec.type not in worker.types):
        return False
    abilities = ability_tags(
        steps=worker.runs_steps, large=worker.takes_large, replay=worker.replay
    )
    has_tags = all(tag in worker.tags or tag in abilities for tag in spec.requires)
    return has_tags and spec.queue in worker.queues


def _wait_ms(state: State, task: Task, batching: Batching) -> int:
    """How much longer *task* may wait for other items."""
    item = item_of(task)
    if item.has_gathered:
        return 0
    since_ms = arrival_of(task.sort_key, task.spec.priority) // ARRIVALS_PER_MS
    wait_ms = batching.wait_ms - max(0, state.now.cluster_ms - since_ms)
    if item.size > 1:  # The task has returned from a batch with other items.
        wait_ms = max(wait_ms, REGATHER_MS)
    if task.expires_at_ms is not None:  # Use half its time left, so it does not expire unserved.
        wait_ms = min(wait_ms, (task.expires_at_ms - state.now.wall_ms) // 2)
    return wait_ms


def _size_for(task: Task, batching: Batching) -> int:
    return min(batching.size, item_of(task).size_max)


def _end_gathering(state: State, group: Iterable[Task]) -> None:
    """Return a group to the scheduler. Each item has kept its place."""
    for member in sorted(group, key=by_sort_key):
        state.ready.gathering.remove(member)
        transitions.run_of(state, member).item = item_of(member)._replace(has_gathered=True)
        transitions.offer_to_scheduler(state, member)


def _lists(
    state: State, first: Task, first_list: TaskList, batching: Batching
) -> Iterator[TaskList]:
    """The lists that fill the batch of *first*: its list, its tenant's lists, then the rest."""
    yield first_list
    spec, partition = first.spec, state.ready.partitions[first.spec.partition_key]
    limited = partition.limited.get(spec.type, {}).values()
    lists: list[TaskList] = [
        sub_queue.lanes[spec.tenant] for sub_queue in limited if spec.tenant in sub_queue.lanes
    ]
    if spec.tenant is None and spec.type in partition.sub_queues:
        lists.append(partition.sub_queues[spec.type])
    yield from sorted(lists, key=_order)
    # Other tenants' lists come in growing portions, because the caller stops at a full batch.
    seen, count = dict.fromkeys(lists), batching.size
    while not batching.is_per_tenant and (lists := _next_lists(partition, spec.type, seen, count)):
        yield from lists
        seen.update(dict.fromkeys(lists))
        count *= 2


def _next_lists(
    partition: QueuePartition, type_: str, seen: dict[TaskList, None], count: int
) -> list[TaskList]:
    """The first *count* lists of a type that are not in *seen*. Open lanes are sorted already."""
    partition.sorted_sub_queues()  # Called for its side effect: it updates outdated orders.
    lists: list[TaskList] = [partition.sub_queues[type_]] if type_ in partition.sub_queues else []
    for sub_queue in partition.limited.get(type_, {}).values():
        lists.extend(islice(sub_queue.in_order, len(seen) + count))
        lists.extend(sub_queue.grouped)
        lists.extend(sub_queue.closed)
    return nsmallest(count, [task_list for task_list in lists if task_list not in seen], key=_order)


def _order(task_list: TaskList) -> int:
    return task_list.order_of(savings.first_of(task_list).sort_key)


def _shuns(state: State, task: Task, worker: Worker) -> bool:
    tail = None if task.run is None else last_attempts.shunned(state, task)
    return tail is not None and not last_attempts.may_take(worker, task, tail)


def _may_ride(state: State, task: Task, batching: Batching) -> bool:
    if transitions.is_expired(state, task) or notification_space.holds_back(state, task):
        return False
    if not task.spec.has_limiters:
        return True
    # A rate allows one start at a time, so a batch borrows the starts of the next `wait_ms`.
    for limiter, units in state.flow.limiters_of(task.spec):
        if not limiter.admits_early(units, state.flow.now_ms, batching.wait_ms):
            return False
    return not saver_search.holds_back_rider(state, task)
