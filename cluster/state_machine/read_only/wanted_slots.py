"""Counts the slots that a queue could use now: its running tasks, and those that lack a worker.

The count only reads the scheduler's indexes, and examines no worker. Each queue is counted as if it
got all free units of its limits. An autoscaler stops the last worker at 0, so if it is unclear
whether a queue needs a slot, the count is 1.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import TypeVar

from quorate.cluster.state_machine.flow_control.savings import first_of, is_suspect
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.model import PENDING, PROCESSING
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.limit_registry import Limiters
from quorate.cluster.state_machine.records.limiters import Limiter, LimiterKey, Waiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.gathering import GroupKey
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Bundle,
    LimitedSubQueue,
    QueuePartition,
    TaskList,
    TenantGroup,
)
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scheduling.hidden_lists import task_to_lease
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType

VISITS_MAX = 5_000  # How many lists of tasks one query visits, in all its queues together.

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class CountWantedSlots(Query[dict[str, int]]):
    """How many slots each of these queues could use. They need not exist."""

    queues: tuple[str, ...]
    now_ms: int = 0  # Cluster time. A rate's burst recovers also while the log gets no entry.


@answers(CountWantedSlots, scope=all_queues, hides=Hides.NOTHING)
def _count_wanted_slots(state: State, query: CountWantedSlots) -> dict[str, int]:
    return _count_by_queue(state, query, _SlotCounter.wanted_slots)


@dataclass(frozen=True, slots=True)
class CountMissingSlots(Query[dict[str, int]]):
    """How many more slots each of these queues could have used right after the last log entry.

    A later time is not used: by then a rate may allow a start, although no worker is missing.
    """

    queues: tuple[str, ...]


@answers(CountMissingSlots, scope=all_queues, hides=Hides.NOTHING)
def _count_missing_slots(state: State, query: CountMissingSlots) -> dict[str, int]:
    return _count_by_queue(state, CountWantedSlots(query.queues), _SlotCounter.missing_slots)


def _count_by_queue(
    state: State, query: CountWantedSlots, read: Callable[[_SlotCounter], int]
) -> dict[str, int]:
    by_name = state.tables.queues.by_name
    queues = [by_name[name] for name in query.queues if name in by_name]
    # Short queues come first, and leave the rest of their share of the visits to the long ones.
    queues.sort(key=lambda queue: queue.by_status[PENDING])
    slots, visits = dict.fromkeys(query.queues, 0), VISITS_MAX
    for done, queue in enumerate(queues):
        count = _SlotCounter(state, queue, query, visits_max=visits // (len(queues) - done))
        slots[queue.name] = read(count)
        visits -= count.visits
    return slots


class _SlotCounter:
    """Goes through one queue, and notes the units that its tasks would take.

    Counting uses up visits and units, so each instance gives only one count.
    """

    def __init__(
        self, state: State, queue: Queue, query: CountWantedSlots, visits_max: int
    ) -> None:
        self.visits = 0
        self._visits_max = visits_max
        self._is_cut_short = False
        self._state, self._queue = state, queue
        self._partitions = state.ready.by_queue.get(queue.name, [])
        self._now_ms = max(query.now_ms, state.flow.now_ms)
        self._taken: dict[LimiterKey, int] = {}  # The units that the counted tasks would take.
        self._batch_space: dict[GroupKey, int] = {}  # How many more items fit into each last batch.

    def wanted_slots(self) -> int:
        slots = self._queue.by_status[PROCESSING] - self._queue.riders + self.missing_slots()
        if slots or not self._may_start():
            return slots
        # In this order, because the search for other queues may itself be cut short.
        is_unclear = self._waits_for_other_queues() or self._is_cut_short
        return 1 if is_unclear else 0

    def missing_slots(self) -> int:
        partitions = self._partitions if self._may_start() else []
        lines = self._state.ready.aside.lines.items() if self._may_start() else ()
        # More workers would not help the lines that wait for space, which shun no tail.
        aside = [line for key, line in lines if key.queue == self._queue.name and key.shunned_tail]
        return sum(map(len, aside)) + sum(map(self._starts_in, self._visit(partitions)))

    def _may_start(self) -> bool:
        is_stopped = self._queue.is_paused or self._state.of(Maintenance).mode is not None
        return not is_stopped and self._queue.by_status[PENDING] > 0

    def _visit(self, items: Iterable[T]) -> Iterator[T]:
        """Yield *items* while visits are left. Each item costs one."""
        for item in items:
            if self.visits == self._visits_max:
                self._is_cut_short = True
                return
            self.visits += 1
            yield item

    def _starts_in(self, waiter: Waiter) -> int:
        """The slots that the waiter's tasks could fill. Lists that limits block are not visited."""
        parts: Iterable[Waiter]
        if isinstance(waiter, QueuePartition):
            parts = chain(waiter.in_order, waiter.suspects.values())
        elif isinstance(waiter, (Bundle, LimitedSubQueue, TenantGroup)):
            parts = waiter.in_order
        else:
            assert isinstance(waiter, TaskList), "all other waiters hold their tasks themselves"
            return self._start(waiter)
        starts = 0
        for part in self._visit(parts):
            if not self._admitted(1, waiter.limiters):
                break
            starts += self._starts_in(part)
        return starts

    def _start(self, task_list: TaskList) -> int:
        """Note the units of the list's tasks that could start, and return the slots they need."""
        state, first, count = self._state, first_of(task_list), len(task_list.tasks)
        if first.spec.notify and notification_space.is_short(state) and not is_suspect(first):
            count = int(task_to_lease(state, first) is not None)
        limiters = state.flow.limiters_of(first.spec)
        count = self._admitted(count, limiters)
        for limiter, units in limiters:
            self._taken[limiter.key] = self._taken.get(limiter.key, 0) + count * units
        return self._slots_for(count, first)

    def _slots_for(self, count: int, sample: Task) -> int:
        """The further slots that *count* such tasks need. The items of a batch share one."""
        spec = sample.spec
        options = self._state.of(OptionsByType).get(spec.type)
        if options is None or options.batch is None or is_suspect(sample):
            return count
        key = spec.partition_key, spec.type, spec.tenant if options.batch.is_per_tenant else None
        left_over = count - self._batch_space.get(key, 0)
        batches = -(-left_over // options.batch.size)  # Rounded up.
        self._batch_space[key] = batches * options.batch.size - left_over
        return batches

    def _admitted(self, count: int, limiters: Limiters) -> int:
        for limiter, units in limiters:
            count = limiter.admitted(count, units, self._taken.get(limiter.key, 0), self._now_ms)
        return count

    def _waits_for_other_queues(self) -> bool:
        """Whether a task waits only for limits whose units other queues may take again and again.

        Such a limit may never be seen with free units, and a task needs a worker to get its turn.
        """
        for task_list in self._lists_with_limits():
            limiters = self._state.flow.limiters_of(first_of(task_list).spec)
            closed = [pair for pair in limiters if not self._admitted(1, (pair,))]
            if closed and all(self._is_contested(*pair) for pair in closed):
                return True
        return False

    def _lists_with_limits(self) -> Iterator[TaskList]:
        for partition in self._visit(self._partitions):
            yield from self._visit(partition.suspects.values())
            sub_queues = chain.from_iterable(
                of_type.values() for of_type in partition.limited.values()
            )
            for sub_queue in self._visit(sub_queues):
                if sub_queue.limits:
                    yield from self._visit(sub_queue.lanes.values())

    def _is_contested(self, limiter: Limiter, units: int) -> bool:
        """Whether other queues hold or await the units of this closed limiter."""
        kind, _, _ = limiter.key
        if kind != "limit" or limiter.paused_until_ms is not None:
            return False
        if not limiter.has_capacity(units):
            # This queue runs no task, so others use all units. Would the task fit without them?
            return limiter.has_capacity(units - limiter.used)
        waiters = self._visit(limiter.waiters)
        return any(
            isinstance(waiter, TaskList) and waiter.queue is not self._queue for waiter in waiters
        )
