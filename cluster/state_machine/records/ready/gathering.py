"""The *items* (tasks that run in batches) that are *gathering*: waiting for their batch to fill.

They are pending, but the scheduler does not see them. This module is only an index of `Item`
records. `scheduling/batches.py` decides which items wait.
"""

from __future__ import annotations

from quorate.cluster.state_machine.records.ready.sub_queues import PartitionKey
from quorate.cluster.state_machine.records.tasks import Task, item_of
from quorate.cluster.state_machine.sorted_records import Ordered

GroupKey = tuple[PartitionKey, str, str | None]  # Partition, type and tenant.
TypeKey = tuple[str, str]  # Queue and type.


def type_of(task: Task) -> TypeKey:
    """The task's queue and type."""
    return task.spec.queue, task.spec.type


def is_gathering(task: Task) -> bool:
    """Whether a pending task waits for more items."""
    return item_of(task).until_ms is not None


class Gathering:
    """The items in groups, each of which is to become one batch."""

    __slots__ = ("by_deadline", "ending", "groups")

    def __init__(self) -> None:
        self.groups: dict[GroupKey, dict[Task, None]] = {}
        self.by_deadline: Ordered[Task] = Ordered(_deadline)
        # The type and size of each batch whose outcomes are arriving, by `Item.first_token`.
        self.ending: dict[int, tuple[TypeKey, int]] = {}

    def group_of(self, task: Task, *, is_per_tenant: bool) -> dict[Task, None]:
        """The waiting items that could share a batch with *task*."""
        return self.groups.get(_key(task, is_per_tenant=is_per_tenant), {})

    def add(self, task: Task) -> None:
        """Add a task whose `Item.until_ms` is set."""
        key = _key(task, is_per_tenant=item_of(task).is_per_tenant)
        self.groups.setdefault(key, {})[task] = None
        self.by_deadline.add(task)

    def remove(self, task: Task) -> None:
        """Remove a task, and clear its `Item.until_ms`."""
        assert task.run is not None, "an item that gathers must have a Run record"
        key = _key(task, is_per_tenant=item_of(task).is_per_tenant)
        del self.groups[key][task]
        if not self.groups[key]:
            del self.groups[key]
        self.by_deadline.remove(task)
        task.run.item = item_of(task)._replace(until_ms=None)


def _key(task: Task, *, is_per_tenant: bool) -> GroupKey:
    spec = task.spec
    return spec.partition_key, spec.type, spec.tenant if is_per_tenant else None


def _deadline(task: Task) -> tuple[int | None, int]:
    return item_of(task).until_ms, task.number
