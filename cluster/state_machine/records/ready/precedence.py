"""Which of several sub-queues a worker serves next, if tenants, weights or started work count.

*Started work* is the children of workflows, and the tasks that have steps. This module implements
steps 4 to 6 of the rule in `docs/internals/scheduler.md`.
"""

from __future__ import annotations

from quorate.cluster.state_machine.model import by_sort_key
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.tasks import Task


def first_of(candidates: list[SubQueue]) -> SubQueue:
    """Choose among sub-queues that can start a task. They must include each queue's first ones."""
    if len(candidates) == 1:
        return candidates[0]
    return started_first(next_of(candidates), candidates)


def next_of(candidates: list[SubQueue]) -> SubQueue:
    """Choose the sub-queue to serve next when tenants or queues are scheduled fairly.

    Within a queue, the tenant with the lowest fair scheduling counter comes first. Between queues
    without weights, the task with the lowest sort key comes first (`sort_key_of`). Between queues
    with weights, the task with the highest priority comes first. If priorities are equal, the queue
    with the lowest counter comes first. Queues that are served round robin share their turns.
    """
    firsts = _first_of_each_queue(candidates)
    is_weighted = candidates[0].queue.turns.weighted
    chosen = _first_by_weight(firsts) if is_weighted else min(firsts, key=by_sort_key)
    if not chosen.queue.is_round_robin:
        return chosen
    return min([first for first in firsts if first.queue.is_round_robin], key=_round_robin_order)


def started_first(chosen: SubQueue, candidates: list[SubQueue]) -> SubQueue:
    """Give the turn of a new task to started work of the same priority and tenant, if there is any.

    Otherwise a burst of workflows would all begin before the first of them could end. Urgent
    workflows take the turn of other started work too.
    """
    stage = _stage(chosen)
    others = [
        other for other in candidates if _stage(other) > stage and _may_replace(other, chosen)
    ]
    if not others:
        return chosen
    with_turn = [other for other in others if _has_turn(other, candidates)]
    return min(with_turn, key=_by_stage, default=chosen)


def _stage(sub_queue: SubQueue) -> int:
    """0 for new tasks, 1 for started work, and 2 for urgent workflows."""
    partition = sub_queue.partition
    return 0 if partition.started_priority is None else 1 + int(partition.is_urgent)


def _by_stage(sub_queue: SubQueue) -> tuple[int, int]:
    return -_stage(sub_queue), sub_queue.sort_key or 0


def _first_of_each_queue(candidates: list[SubQueue]) -> list[SubQueue]:
    if all(candidate.partition.is_main for candidate in candidates):  # A queue has only one.
        return candidates
    by_queue: dict[Queue, SubQueue] = {}
    for sub_queue in candidates:
        other = by_queue.get(sub_queue.queue)
        if other is None or sub_queue.order < other.order:
            by_queue[sub_queue.queue] = sub_queue
    return list(by_queue.values())


def _may_replace(started: SubQueue, chosen: SubQueue) -> bool:
    one, other = started.next_task(), chosen.next_task()
    assert one is not None, "a sub-queue that is ready to be served must have a task"
    assert other is not None, "a sub-queue that is ready to be served must have a task"
    if started.partition.started_priority != other.spec.priority:
        return False
    if started.queue is chosen.queue:
        return True
    return not chosen.queue.turns.weighted and one.spec.tenant == other.spec.tenant


def _has_turn(sub_queue: SubQueue, candidates: list[SubQueue]) -> bool:
    """Whether no tenant of the sub-queue's queue has a lower rank than the sub-queue's tenant."""
    return all(
        _rank(sub_queue) <= _rank(other) for other in candidates if other.queue is sub_queue.queue
    )


def _rank(sub_queue: SubQueue) -> int:
    return sub_queue.order - (sub_queue.sort_key or 0)  # `order` is the tenant's rank plus the key.


def _first_by_weight(candidates: list[SubQueue]) -> SubQueue:
    """The minimum by `weighted_order`. Compiled, numbers compare much faster than tuples."""
    best = candidates[0]
    best_level = best_served = best_key = 0
    for sub_queue in candidates:
        task = sub_queue.next_task()
        assert task is not None, "a sub-queue that is ready to be served must have a task"
        level, served, key = weighted_order(task)
        # The first difference that is not zero decides, as in a comparison of tuples.
        if sub_queue is best or (level - best_level or served - best_served or key - best_key) < 0:
            best, best_level, best_served, best_key = sub_queue, level, served, key
    return best


def _round_robin_order(sub_queue: SubQueue) -> tuple[int, int, int]:
    """Unlike `weighted_order`, this ignores the clock, which other workers may advance quickly."""
    task = sub_queue.next_task()
    assert task is not None, "a sub-queue that is ready to be served must have a task"
    return -task.spec.priority, sub_queue.queue.served, task.sort_key


def weighted_order(task: Task) -> tuple[int, int, int]:
    """The sort key of a pending task among the tasks of other queues, if queues have weights."""
    queue = task.spec.queue_record
    return -task.spec.priority, max(queue.served, queue.turns.clock), task.sort_key
