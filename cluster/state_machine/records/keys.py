"""Ordering keys: within a queue, tasks with the same key run one at a time.

They run in the order in which they became due. A key works like a lock. The first due task acquires
it and *holds* it until the task has ended, even while the task waits for a retry. The scheduler
sees only the task that holds the key. The other tasks with that key wait in a `KeyLine`.

If a run with the key has timed out but goes on (see `overruns.py`), the lock is passed on as usual,
but the scheduler does not see its holder. The same applies while descendants of an ended task with
the key go on (see `holds.py`).
"""

from __future__ import annotations

from quorate.cluster.state_machine.model import arrival_of
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.tasks import Task, key_of
from quorate.cluster.state_machine.sorted_records import Ordered


def _arrival(task: Task) -> int:
    return arrival_of(task.sort_key, task.spec.priority)


class KeyLine:
    """The task that holds the lock on an ordering key, and the tasks that are queued behind it."""

    __slots__ = ("owner", "waiting")

    def __init__(self, owner: Task | None) -> None:
        self.owner = owner
        self.waiting: Ordered[Task] | None = None  # In the order in which they became due.

    def remove(self, task: Task) -> None:
        """Remove a task from the waiting list."""
        assert self.waiting is not None, "a task that does not hold its key must be queued"
        self.waiting.remove(task)
        if self.waiting.first is None:
            self.waiting = None


def claim(queue: Queue, task: Task, key: str) -> bool:
    """Try to lock *key* for a due task.

    If another task holds the lock, add *task* to the key's waiting list and return False.
    """
    line = queue.keys.get(key)
    if line is None:
        queue.keys[key] = KeyLine(task)
        task.has_key = True
    elif line.owner is not task:
        if line.waiting is None:
            line.waiting = Ordered(_arrival)
        line.waiting.add(task)
    return task.has_key


def is_awaited(task: Task) -> bool:
    """Whether other tasks wait for the key that *task* holds."""
    return task.spec.queue_record.keys[key_of(task) or ""].waiting is not None


def is_held_back(task: Task) -> bool:
    """Whether a due task must wait for an overrun, or for the descendants of an ended task."""
    queue = task.spec.queue_record
    if queue.held_keys and key_of(task) in queue.held_keys:
        return True
    return queue.overruns > 0 and (
        key_of(task) in queue.overrun_keys or task.id in queue.overrun_tasks
    )


def load(queue: Queue, task: Task, key: str) -> None:
    """Restore the key of an unfinished task from a snapshot, before the task enters its queue."""
    line = queue.keys.get(key)
    if line is None:
        line = queue.keys[key] = KeyLine(None)  # The key's owner may be loaded later.
    if task.has_key:
        line.owner = task


def withdraw(queue: Queue, task: Task, key: str) -> None:
    """Remove *task* from the waiting list of *key*."""
    queue.keys[key].remove(task)


def release(queue: Queue, task: Task, key: str) -> Task | None:
    """Unlock the key of an ended task. Return the next task that gets the lock, if any."""
    task.has_key = False
    line = queue.keys[key]
    if line.waiting is None:
        del queue.keys[key]
        return None
    following = line.waiting.first
    assert following is not None, "line.waiting must be None rather than empty"
    line.remove(following)
    line.owner = following
    following.has_key = True
    return following
