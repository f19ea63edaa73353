"""Opens a limiter for its waiters one by one, so that freeing a unit need not visit all of them.

A *waiter* is a group of pending tasks that need the same limiters. A limiter keeps the blocked
waiters that need one unit in *lines*, in scheduling order (see `records/limiters.py`).

Many tags, queues or types may wait for one limit. If a freed unit opened the limiter for them all,
the next lease would close it for them all again. So a scheduler pass opens each line from the
front, and only while units are free. The objects of this module last for one pass.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Final

from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.sub_queues import Lane, TaskList
from quorate.cluster.state_machine.records.ready.turn_order import Walk

LINE_MIN = 4  # A shorter line opens for all its waiters at once.
_STEPS_PER_WAITER: Final = 4  # Opening and closing a waiter costs more than these steps of a walk.


class LimitLine:
    """Blocked waiters of a limiter, each of which needs one unit."""

    __slots__ = ("limiter", "now_ms", "queue")

    def __init__(self, limiter: Limiter, now_ms: int, queue: Queue | None) -> None:
        """Without *queue*, the line has the waiters of all queues that are not shared fairly."""
        self.limiter = limiter
        self.now_ms = now_ms
        self.queue = queue

    @abstractmethod
    def first_order(self) -> int | None:
        """The `TaskList.order` of the first waiter; None if no unit is free or no waiter left."""

    @abstractmethod
    def open_front(self) -> list[Waiter]:
        """Open the limiter for the waiters that `first_order` found. Return those now unblocked."""


class PlainLine(LimitLine):
    """The waiters of queues without tenants, by sort key."""

    __slots__ = ()

    def first_order(self) -> int | None:
        line = self.limiter.sorted_lines.get(self.queue)
        first = None if line is None else line.first
        return first.line_key if first is not None and self.limiter.admits(1, self.now_ms) else None

    def open_front(self) -> list[Waiter]:
        first = self.limiter.sorted_lines[self.queue].first
        assert first is not None, "a line that has an order must have a front"
        return self.limiter.update([first], self.now_ms)


class TenantLine(LimitLine):
    """The waiters of one queue, in the order of its tenants' turns.

    That order changes with each lease. So the waiters are not sorted, but found by a walk through
    the lists of the queue. If the walk passes too many lists that are not in this line, the whole
    line opens instead.
    """

    __slots__ = ("_queue", "_steps_left", "_walk")

    def __init__(self, limiter: Limiter, now_ms: int, queue: Queue) -> None:
        super().__init__(limiter, now_ms, queue)
        self._queue = queue
        self._steps_left = _STEPS_PER_WAITER * len(limiter.tenant_lines[queue])
        self._walk = _walk_for(limiter, queue)

    def first_order(self) -> int | None:
        if self._queue not in self.limiter.tenant_lines or not self.limiter.admits(1, self.now_ms):
            return None
        if not self._walk.is_valid:
            self._walk = _walk_for(self.limiter, self._queue)
        while (task_list := self._walk.task_list()) is not None:
            if not self._steps_left or self._waiters_of(task_list):
                return self._walk.order()
            self._step(task_list)
        return None

    def open_front(self) -> list[Waiter]:
        task_list = self._walk.task_list()
        assert task_list is not None, "a line that has an order must have a front"
        front = self._waiters_of(task_list) or list(self.limiter.tenant_lines[self._queue])
        return self.limiter.update(front, self.now_ms)

    def waiters_before(self, order: int) -> list[Waiter]:
        """The waiters with a task before *order* whose tenant may start one, and perhaps others."""
        found: dict[Waiter, None] = {}
        while (task_list := self._walk.task_list()) is not None and self._walk.order() < order:
            if not self._steps_left:
                return list(self.limiter.tenant_lines[self._queue])
            for waiter in self._waiters_of(task_list):
                found[waiter] = None
            self._step(task_list)
        return list(found)

    def _waiters_of(self, task_list: TaskList) -> list[Waiter]:
        line = self.limiter.tenant_lines[self._queue]
        return [waiter for waiter in waiters_of(task_list) if waiter in line]

    def _step(self, task_list: TaskList) -> None:
        """Pass *task_list*. At a shared limit, pass all lists of a tenant that is at its limit."""
        self._steps_left -= 1
        limiters = self._queue.tenant_limiters
        is_full = (
            limiters is not None
            and self.limiter.siblings is None
            and not limiters[task_list.tenant].admits(1, self.now_ms)
        )
        self._walk.step(skips_tenant=is_full)


def waiters_of(task_list: TaskList) -> list[Waiter]:
    """A task list and the waiters that contain it. Each waits for some of the tasks' limiters."""
    sub_queue = task_list.offered_in()
    waiters: list[Waiter] = [sub_queue, sub_queue.partition]
    if isinstance(task_list, Lane):
        waiters.append(task_list)
        if task_list.sub_queue is not sub_queue:
            waiters.append(task_list.sub_queue)
        if task_list.bundled_in is not None:
            waiters.append(task_list.bundled_in)
    return waiters


def _walk_for(limiter: Limiter, queue: Queue) -> Walk:
    tenants = queue.tenants
    assert tenants is not None, "the queue of such a line must have tenants"
    # Only a tenant's limiter has siblings. Its walk is limited to that tenant.
    only = None if limiter.siblings is None else tenants.by_name[limiter.tenant]
    return Walk(tenants.order(), only)
