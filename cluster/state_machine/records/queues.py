"""The queues, with their settings, task counts and pending tasks.

A queue exists while it has tasks or settings, or is paused. This module only stores the data.
`transitions.py` updates the counts when tasks change.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from typing import TYPE_CHECKING

from quorate.cluster.state_machine.model import WAITING, TaskStatus, arrival_of, by_sort_key
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, QueueSettings
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.turns import QueueTurns, Tenants
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.keys import KeyLine

_by_name = attrgetter("name")
_NO_TASKS = dict.fromkeys(TaskStatus, 0)  # Copying this is much faster than iterating over an enum.


class Queue:
    """One queue: its settings, its task counts, and its pending tasks."""

    __slots__ = (
        "by_status",
        "held_keys",
        "is_paused",
        "keys",
        "limiter",
        "name",
        "overrun_keys",
        "overrun_tasks",
        "overruns",
        "owners",
        "pending",
        "riders",
        "served",
        "settings",
        "size",
        "tenant_limiters",
        "tenant_weights",
        "tenants",
        "turns",
        "workflows_waiting",
    )

    def __init__(self, name: str, turns: QueueTurns) -> None:
        self.name = name
        self.settings = NO_SETTINGS
        self.owners: tuple[str, ...] = ()  # Who declares the settings: see `owners/records.py`.
        # Enforces the queue's concurrency and rate limits. None if the queue has neither.
        self.limiter: Limiter | None = None
        # The limiters that enforce the queue's per-tenant limits, by tenant.
        self.tenant_limiters: dict[str | None, Limiter] | None = None
        self.tenant_weights: dict[str, int] = {}
        self.tenants: Tenants | None = None  # The fair scheduling state of the tenants, if any.
        self.keys: dict[str, KeyLine] = {}
        # The keys of ended tasks whose descendants go on, with the task ids: see
        # `workflows/steps/holds.py`.
        self.held_keys: dict[str, str] = {}
        # How many runs have timed out but may go on: see `tasks/overruns.py`.
        self.overruns = 0
        self.overrun_keys: dict[str, str] = {}  # The keys that these runs keep, with the task ids.
        self.overrun_tasks: dict[str, None] = {}  # The tasks that wait for their own earlier run.
        # The state of fair scheduling between queues. All queues share it.
        self.turns = turns
        self.served = turns.first()  # This queue's counter for fair scheduling between queues.
        self.is_paused = False  # If true, workers get no tasks from this queue.
        self.by_status: dict[TaskStatus, int] = _NO_TASKS.copy()
        self.size = 0  # Number of tasks.
        self.riders = 0  # How many running tasks need no slot: all of each batch but one.
        self.workflows_waiting = 0  # How many tasks with steps are neither running nor ended.
        # Pending tasks by priority, in order of arrival. Most tasks are added at the end and
        # removed at the beginning.
        self.pending: dict[int, Ordered[Task]] = {}

    @property
    def is_shared_fairly(self) -> bool:
        """Whether fair scheduling applies, either between this queue's tenants or among queues."""
        return self.tenants is not None or self.turns.weighted > 0 or self.is_round_robin

    @property
    def is_round_robin(self) -> bool:
        """Whether one of its workers has asked that its queues take turns."""
        return self.name in self.turns.round_robin

    @property
    def waiting(self) -> int:
        """How many tasks are neither running nor ended, without those that have steps."""
        return sum([self.by_status[status] for status in WAITING]) - self.workflows_waiting

    def removed(self, status: TaskStatus) -> None:
        """Update the counts after a task was removed."""
        self.size -= 1
        self.by_status[status] -= 1

    def level(self, priority: int) -> Ordered[Task]:
        """The pending tasks that have this priority.

        They are sorted by `Task.sort_key`, so that field must not change while a task is pending.
        """
        level = self.pending.get(priority)
        if level is None:
            level = self.pending[priority] = Ordered(by_sort_key)
        return level

    def oldest_arrival(self) -> int | None:
        """The arrival number of the task that has been pending the longest."""
        oldest = None
        for priority, level in self.pending.items():
            task = level.first
            if task is not None:
                arrival = arrival_of(task.sort_key, priority)
                oldest = arrival if oldest is None else min(oldest, arrival)
        return oldest


class Queues:
    """All queues, found by name and listed in the order of their names."""

    __slots__ = ("_listing", "by_name", "paused", "turns", "with_settings")

    def __init__(self) -> None:
        self.by_name: dict[str, Queue] = {}
        self.turns = QueueTurns()
        self.paused = 0  # Number of paused queues.
        self.with_settings = 0  # Number of queues with settings.
        self._listing: Ordered[Queue] = Ordered(_by_name)

    def __iter__(self) -> Iterator[Queue]:
        return iter(self._listing)

    def open(self, name: str) -> Queue:
        """Return the queue with this name; if there is none, create it."""
        queue = self.by_name.get(name)
        if queue is None:
            queue = self.by_name[name] = Queue(name, self.turns)
            self._listing.add(queue)
        return queue

    def set_paused(self, queue: Queue, *, is_paused: bool) -> None:
        """Set whether a queue is paused. The value must differ from the current one."""
        queue.is_paused = is_paused
        self.paused += 1 if is_paused else -1

    def set_settings(self, queue: Queue, settings: QueueSettings) -> None:
        """Replace the settings of a queue.

        This does not apply new concurrency or rate limits. `limit_queue` does that.
        """
        # Each count changes by -1, 0 or 1: whether the queue counts now, minus whether it did.
        self.with_settings += (settings != NO_SETTINGS) - (queue.settings != NO_SETTINGS)
        self.turns.weighted += (settings.weight != 1) - (queue.settings.weight != 1)
        queue.settings = NO_SETTINGS if settings == NO_SETTINGS else settings
        queue.tenant_weights = dict(settings.tenant_weights)
        if queue.tenants is not None:
            queue.tenants.weights = queue.tenant_weights

    def close_if_idle(self, queue: Queue) -> None:
        """Remove a queue without tasks, overruns or holds, unless it is paused or has settings."""
        if queue.size or queue.overruns or queue.held_keys:
            return
        if queue.is_paused or queue.settings is not NO_SETTINGS:
            return
        del self.by_name[queue.name]
        self._listing.remove(queue)

    def after(self, name: str) -> Iterator[Queue]:
        """The queues whose names come after *name*, in order.

        Do not add or remove queues during the iteration.
        """
        return self._listing.after(name)
