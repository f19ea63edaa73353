"""Counts the workers that want their queues to take turns. `precedence.py` applies the turns."""

from __future__ import annotations

from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State


def count(state: State, worker: Worker, change: int) -> None:
    """Count a worker that becomes active (*change* is 1) or stops being active (-1)."""
    if not worker.is_round_robin:
        return
    counts = state.tables.queues.turns.round_robin
    for queue in worker.queues:
        before = counts.pop(queue, 0)
        if before + change:
            counts[queue] = before + change
        if not before or queue not in counts:  # The queue begins or ceases to take turns.
            _rebuild_lines(state, queue)


def _rebuild_lines(state: State, queue: str) -> None:
    """Re-sort the queue's waiters. A limiter has a separate line for a queue that takes turns."""
    for partition in state.ready.by_queue.get(queue, ()):
        for waiter in (partition, *partition.all_sub_queues()):
            waiter.keep_in_line()
