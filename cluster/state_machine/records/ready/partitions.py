"""All pending tasks, in sub-queues from which the scheduler leases them.

This module does not assign tasks: `scheduler.py` does. Suspects (tasks whose worker was lost) wait
in separate sub-queues, which `isolation.py` serves. A task with an ordering key is added only when
it has acquired the lock on that key (see `records/keys.py`).
"""

from __future__ import annotations

from quorate.base.values.rule_versions import RENEWED_PARTITIONS_FROM
from quorate.cluster.state_machine.records.limit_registry import FlowControl
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.ready.aside import Aside
from quorate.cluster.state_machine.records.ready.gathering import Gathering, is_gathering
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Lane,
    LimitedSubQueue,
    PartitionKey,
    QueuePartition,
    SubQueue,
    SuspectsKey,
    TaskList,
)
from quorate.cluster.state_machine.records.ready.tenant_bundles import attach_lane, leave_bundle
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.records.turns import Tenants


def partition_key(task: Task) -> PartitionKey:
    """The key of the queue partition of *task*."""
    return task.spec.partition_key


def _suspects_key(task: Task) -> SuspectsKey:
    assert task.run is not None, "a suspect must have a Run record"
    return task.spec.type, task.spec.tenant, task.spec.limits, task.run.suspects_max


class Ready:
    """Holds each pending task in exactly one sub-queue, unless another task has locked its key."""

    __slots__ = (
        "aside", "by_queue", "flow", "gathering", "partitions", "started", "suspects", "version",
    )  # fmt: skip

    def __init__(self, flow: FlowControl) -> None:
        self.flow = flow
        self.partitions: dict[PartitionKey, QueuePartition] = {}
        self.by_queue: dict[str, list[QueuePartition]] = {}
        self.version = 0  # The state machine version of the current entry; 0 in a loading state.
        self.started = 0  # How many task lists hold started work: children, or tasks with steps.
        # All sub-queues that hold suspects, across all queue partitions.
        self.suspects: dict[SubQueue, None] = {}
        self.gathering = Gathering()  # These tasks are in no sub-queue.
        self.aside = Aside()  # Nor are these.

    def open(self, key: PartitionKey, queue: Queue) -> QueuePartition:
        """Create a queue partition. The caller must add the worker groups that serve it."""
        partition = self.partitions[key] = QueuePartition(key, is_paused=queue.is_paused)
        if queue.limiter is not None:
            self.flow.attach(partition, ((queue.limiter, 1),))
        self.by_queue.setdefault(key[0], []).append(partition)
        return partition

    def set_paused(self, queue: str, *, is_paused: bool) -> None:
        """Pause or resume a queue's partitions.

        After a resume, the caller must call `WorkerGroups.mark_groups`.
        """
        for partition in self.by_queue.get(queue, ()):
            partition.is_paused = is_paused

    def close_if_idle(self, partition: QueuePartition) -> None:
        """Remove a queue partition that has neither sub-queues nor worker groups."""
        if not partition.is_idle:
            return
        self.flow.attach(partition, ())
        del self.partitions[partition.key]
        siblings = self.by_queue[partition.key[0]]
        siblings.remove(partition)
        if not siblings:
            del self.by_queue[partition.key[0]]

    def list_for(self, spec: SharedSpec, partition: QueuePartition) -> TaskList:
        """Return the `SubQueue` or `Lane` for tasks of *spec*, creating it if necessary.

        These lists must never stay empty, so the caller must add a task to a new one.
        """
        if partition.limiters and not partition.count and self.version >= RENEWED_PARTITIONS_FROM:
            # Snapshots omit empty partitions, so this one must be as open as a new one would be.
            # It may still be closed by a limiter that is only reopened at the end of the entry.
            self.flow.attach(partition, partition.limiters)
        if spec.is_limited:
            return self._lane(partition, spec)
        return partition.sub_queues.get(spec.type) or self._sub_queue(partition, spec)

    def attach(self, task_list: TaskList) -> None:
        """Make a task list wait for its tenant's current limiters. Refresh it afterwards."""
        if isinstance(task_list, Lane):
            attach_lane(self.flow, task_list)
        else:
            self.flow.attach(task_list, self.flow.tenant_limiters(task_list.queue, None, ()))

    def remove(self, task: Task) -> None:
        """Remove *task*, which is no longer pending."""
        run = task.run
        if run is not None and run.aside is not None:
            self.aside.remove(task)
            return
        if run is not None and run.is_suspect:
            self._remove_suspect(task)
            return
        if run is not None and run.item is not None and is_gathering(task):
            self.gathering.remove(task)
            return
        task_list = task.spec.task_list
        assert task_list is not None, "a pending task must have a sub-queue or lane"
        task_list.tasks.remove(task)
        if task_list.queue.tenants is not None:
            task_list.queue.tenants.note_tasks(task_list)
        if task.sort_key == task_list.sort_key:
            task_list.refresh()
        if task_list.tasks.first is None:
            self._close(task.spec, task_list)

    def _sub_queue(self, partition: QueuePartition, spec: SharedSpec) -> SubQueue:
        sub_queue = partition.sub_queues[spec.type] = SubQueue(
            partition, spec.type, spec.queue_record
        )
        partition.count += 1
        self._join(sub_queue, spec)
        return sub_queue

    def _lane(self, partition: QueuePartition, spec: SharedSpec) -> Lane:
        """Return the `Lane` for tasks that have limits or a tenant, creating it if necessary."""
        queue = spec.queue_record
        by_limits = partition.limited.get(spec.type)
        if by_limits is None:
            by_limits = partition.limited[spec.type] = {}
        sub_queue = by_limits.get(spec.limits)
        if sub_queue is None:
            sub_queue = LimitedSubQueue(partition, spec.type, queue, spec.limits)
            by_limits[spec.limits] = sub_queue
            partition.count += 1
            self.flow.enlist(sub_queue)
        lane = sub_queue.lanes.get(spec.tenant)
        if lane is None:
            if spec.tenant is not None and queue.tenants is None:
                self._begin_sharing(queue)
            lane = sub_queue.lanes[spec.tenant] = Lane(sub_queue, spec.tenant)
            self._join(lane, spec)
        return lane

    def _join(self, task_list: TaskList, spec: SharedSpec) -> None:
        """Register a new task list for fair scheduling, and attach it to its tenant's limits."""
        if spec.is_child or spec.has_steps:
            self.started += 1
        if task_list.queue.tenants is not None:
            task_list.turn = task_list.queue.tenants.join(task_list.tenant, task_list, self.version)
        if spec.has_limiters:
            self.attach(task_list)

    def _begin_sharing(self, queue: Queue) -> None:
        """Start fair scheduling in a queue that has just received its first task with a tenant."""
        tenants = queue.tenants = Tenants(queue.tenant_weights)
        for partition in self.by_queue[queue.name]:
            for task_list in partition.task_lists():
                task_list.turn = tenants.join(task_list.tenant, task_list, self.version)
                task_list.refresh()

    def _close(self, spec: SharedSpec, task_list: TaskList) -> None:
        """Remove a `SubQueue` or `Lane` that has become empty."""
        spec.task_list = None
        if spec.is_child or spec.has_steps:
            self.started -= 1
        partition = self.partitions[spec.partition_key]
        queue = spec.queue_record
        if queue.tenants is not None:
            queue.tenants.leave(task_list.tenant, task_list)
            if not queue.tenants.by_name:
                queue.tenants = None
        if task_list.limiters:
            self.flow.attach(task_list, ())
        if spec.is_limited:
            sub_queue = partition.limited[spec.type][spec.limits]
            lane = sub_queue.lanes.pop(spec.tenant)
            if lane in sub_queue.closed:
                del sub_queue.closed[lane]
            leave_bundle(self.flow, lane)
            if not sub_queue.lanes:
                if sub_queue.bundle is not None:
                    partition.bundles[spec.type].remove(sub_queue)
                self.flow.dismiss(sub_queue)
                del partition.limited[spec.type][spec.limits]
                partition.count -= 1
                if not partition.limited[spec.type]:
                    del partition.limited[spec.type]
                    partition.bundles.pop(spec.type, None)
                    partition.refresh()
        else:
            del partition.sub_queues[spec.type]
            partition.count -= 1
        self.close_if_idle(partition)

    def add_suspect(self, partition: QueuePartition, task: Task) -> None:
        """Add a suspect (a task whose worker was lost) to the matching sub-queue of suspects.

        There is one such sub-queue for each combination of type, tenant, limits and `suspects_max`.
        """
        spec = task.spec
        key = _suspects_key(task)
        sub_queue = partition.suspects.get(key)
        if sub_queue is None:
            sub_queue = partition.suspects[key] = SubQueue(partition, spec.type, spec.queue_record)
            self.suspects[sub_queue] = None
        sub_queue.tasks.add(task)

    def _remove_suspect(self, task: Task) -> None:
        spec = task.spec
        partition = self.partitions[spec.partition_key]
        key = _suspects_key(task)
        sub_queue = partition.suspects[key]
        sub_queue.tasks.remove(task)
        if sub_queue.tasks.first is None:
            del partition.suspects[key]
            del self.suspects[sub_queue]
            self.close_if_idle(partition)
