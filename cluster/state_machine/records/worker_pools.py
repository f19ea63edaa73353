"""Finds the least loaded worker among many worker groups, without a scan.

Workers that each have a tag or a queue of their own form as many groups as there are workers. A
*pool* holds those groups of one queue partition that have the same types and the same node.

A pool sorts a changed group only when it is next asked for a worker. So a lease costs nothing in
the worker's other queues while they have no tasks. The answers do not depend on when that happens.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Final

from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.sub_queues import QueuePartition, SubQueue
    from quorate.cluster.state_machine.records.worker_groups import WorkerGroup, WorkerNode

# The first state machine version in which the scheduler serves a pool instead of all its groups.
POOLS_FROM: Final = 4

PoolKey = tuple[tuple[str, ...], str]  # Types and node.

_by_load: Final = attrgetter("load_key")


class PoolEntry:
    """A group's place in a pool. It is either in `Pool.changed` or in `WorkerGroup.sorted_in`."""

    __slots__ = ("group", "load_key", "pool")

    def __init__(self, pool: Pool, group: WorkerGroup) -> None:
        self.pool = pool
        self.group = group
        # That of the group's least loaded worker, at the time when the entry was sorted.
        self.load_key: tuple[int, int, int] | None = None


class Pool:
    """Worker groups that can all run the same tasks of a partition. An empty pool is removed."""

    __slots__ = ("_available", "changed", "entries", "key", "node", "only", "partition", "types")

    def __init__(self, partition: QueuePartition, group: WorkerGroup) -> None:
        """Create an empty pool for groups like *group*."""
        self.partition = partition
        self.key: PoolKey = group.pool_key
        self.types: dict[str, None] = group.types
        self.node: WorkerNode = group.node
        self.entries: dict[WorkerGroup, PoolEntry] = {}
        self.only: WorkerGroup | None = None  # The group, if there is just one.
        self.changed: list[PoolEntry] = []
        self._available: Ordered[PoolEntry] = Ordered(_by_load)

    def add(self, group: WorkerGroup) -> None:
        """Add a group."""
        self.only = None if self.entries else group
        entry = self.entries[group] = PoolEntry(self, group)
        self.changed.append(entry)

    def remove(self, group: WorkerGroup) -> None:
        """Remove a group that has lost its last member."""
        self._sort()
        group.sorted_in.remove(self.entries.pop(group))
        self.only = next(iter(self.entries)) if len(self.entries) == 1 else None

    def free(self) -> None:
        """Break the reference cycles of a pool whose state was replaced."""
        for group in self.entries:
            group.sorted_in.clear()
        self.entries.clear()
        self.changed.clear()
        self._available = Ordered(_by_load)

    def takes(self, type_: str) -> bool:
        """Whether its workers may get tasks of this type, once they have free slots."""
        return not self.node.is_suspended and (not self.types or type_ in self.types)

    def least_loaded(self) -> Worker | None:
        """The least loaded worker with a free slot."""
        group = self.only or self._first_group()
        return None if group is None else group.available.first

    def best(self) -> SubQueue | None:
        """Like `WorkerGroup.best` for its least loaded worker, while the partition has tasks."""
        group = None if self.partition.best(self.types) is None else self._first_group()
        return None if group is None else group.next_sub_queue()

    def _first_group(self) -> WorkerGroup | None:
        if self.changed:
            self._sort()
        entry = self._available.first
        return None if entry is None else entry.group

    def _sort(self) -> None:
        # Remove all old keys first, because a worker may have taken its key to another group.
        for entry in self.changed:
            if entry.load_key is not None:
                self._available.remove(entry)
        for entry in self.changed:
            worker = entry.group.available.first
            entry.load_key = None if worker is None else worker.load_key
            if worker is not None:
                self._available.add(entry)
            entry.group.sorted_in.append(entry)
        self.changed.clear()
