"""When the free units of a limit are saved for a task that is ahead in line, the *saver*.

Otherwise, tasks that need little would starve a task that needs several units of a limit, or
several limits at the same moment. This module compares tasks; `saver_search.py` finds the pairs.

Nothing is allocated: the scheduler asks before each lease. So savers cannot deadlock: when no task
runs, all units are free, and one of the savers starts.

Saved units are idle, so they are saved only where a task could starve:

- The saver must be able to run: its queue and its limits are not paused, a worker serves it, and it
  fits into its limits. Unless it needs several units, such a worker must also have a free slot.
- Each other limit that blocks the saver must have been taken last by a task behind it. A task that
  merely waits for its turn at one limit saves nothing at the others.
- A start that a rate allows is lost if nobody uses it. So a rate is saved only when all the
  saver's limits have enough free units, and the rate would not recover before the saver can start.
"""

from __future__ import annotations

from typing import NamedTuple

from quorate.base.values.rule_versions import ONE_ORDER_FROM
from quorate.cluster.state_machine.flow_control import lines, usage
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.records.limit_registry import Limiters
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.ready.precedence import weighted_order
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue, TaskList
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State


class Saving(NamedTuple):
    """A limiter that is saved, how many of its units the saver needs, and the saver."""

    limiter: Limiter
    units: int
    saver: Task | None  # None if the limiter is in `FlowControl.postponed`.


class Claim(NamedTuple):
    """A task that could start, and how many units of one of its limiters it wants."""

    task: Task
    limiter: Limiter
    units: int
    is_last: bool = False  # Whether the task counts as being behind all others.
    is_rider: bool = False  # Whether it joins a batch. No rate is saved against such a task.


def saving_by(state: State, saver: Task, claim: Claim) -> Saving | None:
    """What a task in a sub-queue saves against *claim*, if anything."""
    is_earlier = claim.is_last or may_save_against(saver, claim.task)
    units = units_at_risk(state, saver, claim) if is_earlier else 0
    if units and _may_save(state, saver, list_of(saver).offered_in(), claim.limiter):
        return Saving(claim.limiter, units, saver)
    return None


def saving_by_suspect(state: State, suspects: SubQueue, claim: Claim) -> Saving | None:
    """Like `saving_by` for the first suspect (its worker was lost), which is ahead of all tasks."""
    saver, limiter = first_of(suspects), claim.limiter
    units = units_of(state.flow.limiters_of(saver.spec), limiter)
    is_delayed = units > 1 and not limiter.has_capacity(claim.units + units)
    if is_delayed and _may_save(state, saver, suspects, limiter):
        return Saving(limiter, units, saver)
    return None


def units_at_risk(state: State, saver: Task, claim: Claim) -> int:
    """How many units of the claim's limiter *saver* needs; 0 if the claim would not delay it."""
    # Without a named limit, a task needs nothing that its competitors do not need as well.
    if not saver.spec.limits:
        return 0
    has_slot = has_worker(list_of(saver).offered_in(), with_slot=True)
    # If both can start, the scheduler's choice stands unless the saver needs more. This keeps the
    # saving from being lost when the two have different workers, and cannot form a cycle.
    if has_slot and demand_of(saver) <= demand_of(claim.task) and not _is_blocked(state, saver):
        return 0
    limiters = state.flow.limiters_of(saver.spec)
    units = units_of(limiters, claim.limiter)
    if not claim.limiter.has_capacity(claim.units + units):
        return units if has_slot or units > 1 else 0
    if has_slot and not claim.is_rider and _is_rate_needed(state, limiters, claim):
        return units
    return 0


def may_save_against(saver: Task, task: Task) -> bool:
    """Whether *saver* is ahead of *task*, unless *task* is an urgent workflow without limits.

    Children with limits must not keep an urgent parent from the units of its queue.
    """
    return is_ahead(saver, task) and not (task.spec.is_urgent and not task.spec.limits)


def is_ahead(one: Task, other: Task) -> bool:
    """Whether the scheduler would lease *one* before *other* if only these two could start."""
    if one.spec.queue_record is other.spec.queue_record:
        return order_of(one) < order_of(other)
    if one.spec.queue_record.turns.weighted:
        return weighted_order(one) < weighted_order(other)
    return one.sort_key < other.sort_key


def has_worker(sub_queue: SubQueue, *, with_slot: bool) -> bool:
    """Whether a worker serves the sub-queue; if *with_slot*, one that has a free slot."""
    for pool in sub_queue.partition.pools.values():
        if pool.takes(sub_queue.type) and (not with_slot or pool.least_loaded() is not None):
            return True
    return False


def units_of(limiters: Limiters, target: Limiter) -> int:
    """How many units of the limiter *target* a task with these *limiters* needs."""
    for limiter, units in limiters:
        if limiter is target:
            return units
    return 0


def is_suspect(task: Task) -> bool:
    """Whether a pending task waits apart, because its worker was lost."""
    return task.run is not None and task.run.is_suspect


def demand_of(task: Task) -> int:
    """How many units a task needs of all the limits that it names."""
    return sum([units for _, units in task.spec.limits])


def order_of(task: Task) -> int:
    """The place of a task among those of its queue."""
    return list_of(task).order_of(task.sort_key)


def list_of(task: Task) -> TaskList:
    """The sub-queue or lane in which a task waits."""
    task_list = task.spec.task_list
    assert task_list is not None, "a pending task must have a sub-queue or lane"
    return task_list


def first_of(task_list: TaskList) -> Task:
    """The first task of a list, whether or not it may start."""
    task = task_list.tasks.first
    assert task is not None, "a task list must have a task"
    return task


def _is_blocked(state: State, saver: Task) -> bool:
    if state.machine_version >= ONE_ORDER_FROM:
        return not usage.is_free(state, saver.spec)
    # Earlier rules ask the indexes, in which a limiter with free units may not be reopened yet.
    flow = state.flow
    for waiter in lines.waiters_of(list_of(saver)):
        if not waiter.closed_limiters:
            continue
        for limiter, units in waiter.limiters:
            _, is_closed = limiter.waiters[waiter]
            if is_closed and not (limiter in flow.opening and limiter.admits(units, flow.now_ms)):
                return True
    return False


def _may_save(state: State, saver: Task, sub_queue: SubQueue, saved: Limiter) -> bool:
    """Whether *saver* can run, and only tasks behind it keep it from other limiters."""
    if notification_space.holds_back(state, saver):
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


def _is_rate_needed(state: State, limiters: Limiters, claim: Claim) -> bool:
    """Whether a task with these *limiters* would start later if *claim* were granted."""
    now_ms = starts_ms = state.flow.now_ms
    for limiter, units in limiters:
        if not limiter.has_capacity(units):
            return False
        starts_ms = max(starts_ms, limiter.opens_ms())
    return claim.limiter.reopens_ms(claim.units, now_ms) > starts_ms
