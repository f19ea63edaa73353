"""Saves the free units of a limit for a task that is ahead in line but cannot start yet.

Otherwise, tasks that need little would starve a task that needs several units of a limit, or
several limits at the same moment. So a task does not start if that would delay a task ahead of it,
the *saver*. Nothing is allocated: the scheduler asks `saving_against` before each lease. So savers
cannot deadlock: when no task runs, every limit has room, and one of them starts.

Saved units are idle, so they are saved only where a task could starve:

- The saver must be able to run: its queue and its limits are not paused, a worker serves it, and it
  fits into its limits. Unless it needs several units, such a worker must also have a free slot.
- Each other limit that blocks the saver must have been taken last by a task behind it. A task that
  merely waits for its turn at one limit saves nothing at the others.
- A start that a rate allows is lost if nobody uses it. So a rate is saved only when the saver has
  room in all its limits, and only if the rate would not recover until the saver can start.
"""

from __future__ import annotations

from typing import NamedTuple

from quorate.cluster.state_machine.flow_control import lines
from quorate.cluster.state_machine.memory import notification_room
from quorate.cluster.state_machine.records.limit_registry import Limiters
from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.ready.precedence import weighted_order
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Bundle,
    BundleEntry,
    LimitedSubQueue,
    QueuePartition,
    SubQueue,
    TaskList,
)
from quorate.cluster.state_machine.records.ready.tenant_bundles import TenantBundle
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.rule_versions import SAVINGS_FROM
from quorate.cluster.state_machine.state import State


class Saving(NamedTuple):
    """A limiter that is saved, how many of its units the saver needs, and the saver."""

    limiter: Limiter
    units: int
    saver: Task


def saving_against(state: State, task: Task, likely: Saving | None = None) -> Saving | None:
    """The saving that keeps *task* from starting; None if it may start.

    *task* must wait in a sub-queue, and all its limiters must admit it. *likely* is a saving from
    the same scheduler pass. It is tried first, because many tasks yield to the same saver.
    """
    if state.machine_version < SAVINGS_FROM:
        return None
    limiters = state.flow.limiters_of(task.spec)
    if likely is not None and _applies(state, likely, task, _units_of(limiters, likely.limiter)):
        return likely
    for limiter, wanted in limiters:
        is_scarce = limiter.rate is not None or not limiter.has_room(wanted + limiter.largest)
        in_order = _first_lists(state, limiter, task) if is_scarce else []
        found = [(_saved_by_waiting(state, h, task, limiter, wanted), h) for h in in_order]
        found += [(_saved_by_suspect(state, h, limiter, wanted), h) for h in state.ready.suspects]
        savings = [Saving(limiter, units, _first(task_list)) for units, task_list in found if units]
        if savings:
            return min(savings, key=_by_saver)  # The order of *found* differs between nodes.
    return None


def has_worker(sub_queue: SubQueue, *, with_slot: bool) -> bool:
    """Whether a worker serves the sub-queue; if *with_slot*, one that has a free slot."""
    for pool in sub_queue.partition.pools.values():
        if pool.takes(sub_queue.type) and (not with_slot or pool.least_loaded() is not None):
            return True
    return False


def _applies(state: State, saving: Saving, task: Task, wanted: int) -> bool:
    """Whether a saving that was found for another task holds for *task* too."""
    task_list = saving.saver.spec.task_list
    if not wanted or task_list is None or task_list.tasks.first is not saving.saver:
        return False
    return _saved_by_waiting(state, task_list, task, saving.limiter, wanted) > 0


def _by_saver(saving: Saving) -> int:
    return saving.saver.sort_key


def _first(task_list: TaskList) -> Task:
    task = task_list.tasks.first
    assert task is not None, "a task list must have a task"
    return task


def _first_lists(state: State, limiter: Limiter, task: Task) -> list[TaskList]:
    """The task lists whose first task waits for *limiter* and may save it against *task*."""
    found: list[TaskList] = []
    for waiter in limiter.line:
        if isinstance(waiter, QueuePartition):
            break  # The line of a queue's limiter has no tasks with limits.
        (lane,) = _lists_of(waiter, 1, task)
        if not lane.queue.turns.weighted and _first(lane).sort_key > task.sort_key:
            break
        found.append(lane)
    waiters = list(limiter.unsorted)
    for queue, line in limiter.tenant_lines.items():
        if queue is task.spec.queue_record and len(line) >= lines.LINE_MIN:
            waiters += lines.TenantLine(limiter, state.flow.now_ms, queue).ahead_of(_order(task))
        else:
            waiters.extend(line)
    for waiter in waiters:
        units, _ = limiter.waiters[waiter]
        if isinstance(waiter, QueuePartition):
            for type_ in waiter.limited:
                for sub_queue in waiter.limited_of(type_):
                    found.extend(_lists_of(sub_queue, units, task))
        else:
            found.extend(_lists_of(waiter, units, task))
    return found


def _lists_of(waiter: Waiter, units: int, task: Task) -> list[TaskList]:
    if isinstance(waiter, Bundle):
        may_save = not waiter.partition.is_paused and has_worker(waiter, with_slot=units == 1)
        return _lanes_ahead(waiter, task) if may_save else []
    if isinstance(waiter, TenantBundle):
        return _own_lanes_ahead(waiter, task)
    if isinstance(waiter, LimitedSubQueue):
        lane = waiter.first_lane()
        return [] if lane is None else [lane]
    assert isinstance(waiter, TaskList), "only partitions, lanes and sub-queues have limiters"
    return [waiter]


def _lanes_ahead(bundle: Bundle, task: Task) -> list[TaskList]:
    """The first lanes of the members that may be savers. One open member stands for all."""
    # The order within a queue that is shared fairly says nothing about the order between queues.
    is_sorted = bundle.queue is task.spec.queue_record or not bundle.queue.is_shared_fairly
    bundle.partition.sorted_sub_queues()
    members: dict[LimitedSubQueue, None] = {}
    for listed in bundle.blocked:
        ahead = _members_ahead(listed, task if is_sorted else None)
        if not ahead:
            break
        members.update(ahead)
    lanes = [bundle.first_lane(), *[member.first_lane() for member in members]]
    return [lane for lane in lanes if lane is not None]


def _own_lanes_ahead(lanes: TenantBundle, task: Task) -> list[TaskList]:
    """At least those of a tenant's lanes that are ahead of *task*."""
    is_sorted = lanes.queue is task.spec.queue_record or not lanes.queue.turns.weighted
    found: list[TaskList] = [*lanes.loose]
    for group in lanes.groups():
        for lane in group.in_order:
            if is_sorted and not _is_ahead(_first(lane), task):
                break
            found.append(lane)
    return found


def _members_ahead(listed: BundleEntry, task: Task | None) -> dict[LimitedSubQueue, None]:
    """The sub-queues of the listed lanes that are ahead of *task*; of all lanes if it is None."""
    members: dict[LimitedSubQueue, None] = {}
    for lane in listed.in_order:
        if lane.sub_queue in members or not (task is None or _is_ahead(_first(lane), task)):
            break
        members[lane.sub_queue] = None
    return members


def _saved_by_waiting(
    state: State, task_list: TaskList, task: Task, limiter: Limiter, wanted: int
) -> int:
    """How many units of *limiter* the list's first task needs; 0 if *task* may pass it."""
    saver = _first(task_list)
    # Without a named limit, a task needs nothing that its competitors do not need as well.
    if not saver.spec.limits or not _is_ahead(saver, task):
        return 0
    sub_queue = task_list.offered_in()
    has_slot = has_worker(sub_queue, with_slot=True)
    # If both can start, the scheduler's choice stands unless the saver needs more. This keeps the
    # saving from being lost when the two have different workers, and cannot form a cycle.
    if has_slot and not _is_blocked(state, task_list) and _demand(saver) <= _demand(task):
        return 0
    limiters = state.flow.limiters_of(saver.spec)
    units = _units_of(limiters, limiter)
    if not _may_save(state, saver, sub_queue, limiter):
        return 0
    if not limiter.has_room(wanted + units):
        return units if has_slot or units > 1 else 0
    return units if has_slot and _is_rate_needed(state, limiters, limiter, wanted) else 0


def _is_blocked(state: State, task_list: TaskList) -> bool:
    """Whether a limiter hides the list from this pass. One with room may not be reopened yet."""
    flow = state.flow
    for waiter in lines.waiters_of(task_list):
        for limiter, units in waiter.limiters if waiter.closed_limiters else ():
            _, is_closed = limiter.waiters[waiter]
            if is_closed and not (limiter in flow.opening and limiter.admits(units, flow.now_ms)):
                return True
    return False


def _saved_by_suspect(state: State, suspects: SubQueue, limiter: Limiter, wanted: int) -> int:
    """Like `_saved_by_waiting`, for a task whose worker was lost. It is ahead of all others."""
    saver = _first(suspects)
    units = _units_of(state.flow.limiters_of(saver.spec), limiter)
    is_delayed = units > 1 and not limiter.has_room(wanted + units)
    return units if is_delayed and _may_save(state, saver, suspects, limiter) else 0


def _is_ahead(one: Task, other: Task) -> bool:
    """Whether the scheduler would lease *one* before *other* if both could start."""
    if one.spec.queue_record is other.spec.queue_record:
        return _order(one) < _order(other)
    if one.spec.queue_record.turns.weighted:
        return weighted_order(one) < weighted_order(other)
    return one.sort_key < other.sort_key


def _order(task: Task) -> int:
    task_list = task.spec.task_list
    assert task_list is not None, "a pending task must have a sub-queue or lane"
    return task_list.order_of(task.sort_key)


def _may_save(state: State, saver: Task, sub_queue: SubQueue, saved: Limiter) -> bool:
    """Whether *saver* can run, and only tasks behind it keep it from other limiters."""
    if notification_room.holds_back(state, saver):
        return False
    for limiter, units in state.flow.limiters_of(saver.spec):
        if limiter.concurrency is not None and units > limiter.concurrency:
            return False
        if limiter.paused_until_ms is not None:
            return False
        is_overtaken = limiter.last_sort_key is not None and limiter.last_sort_key > saver.sort_key
        if not (limiter is saved or is_overtaken or limiter.admits(units, state.flow.now_ms)):
            return False
    return not sub_queue.partition.is_paused and has_worker(sub_queue, with_slot=False)


def _is_rate_needed(state: State, limiters: Limiters, taken: Limiter, wanted: int) -> bool:
    """Whether a task with these *limiters* would start later if *wanted* units were *taken*."""
    now_ms = starts_ms = state.flow.now_ms
    for limiter, units in limiters:
        if not limiter.has_room(units):
            return False
        starts_ms = max(starts_ms, limiter.opens_ms())
    return taken.reopens_ms(wanted, now_ms) > starts_ms


def _demand(task: Task) -> int:
    return sum([units for _, units in task.spec.limits])


def _units_of(limiters: Limiters, needed: Limiter) -> int:
    for limiter, units in limiters:
        if limiter is needed:
            return units
    return 0
