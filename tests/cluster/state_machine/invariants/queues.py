"""The invariants of queues, each checked by a full scan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.model import WAITING, TaskStatus, by_sort_key
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.scheduling import paused_queues
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    yield from _check_queues(state)
    yield from _check_partitions(state)


def _check_queues(state: State) -> Iterator[str]:
    """A queue exists if it has tasks, overruns or settings, or is paused. Its counts are right."""
    queues, archived = state.tables.queues, state.of(Archive).task_classes()
    tasks: dict[str, list[Task]] = {record.queue: [] for record in archived}
    for task in state.tables.listing:
        tasks.setdefault(task.spec.queue, []).append(task)
    paused = [queue.name for queue in queues.by_name.values() if queue.is_paused]
    configured = [queue.name for queue in queues.by_name.values() if queue.settings != NO_SETTINGS]
    overrun = [queue.name for queue in queues.by_name.values() if queue.overruns or queue.held_keys]
    if sorted(queues.by_name) != sorted(dict.fromkeys([*tasks, *paused, *configured, *overrun])):
        yield "the queues differ from those that have tasks or settings or are paused"
    if queues.with_settings != len(configured):
        yield f"{queues.with_settings} queues counted with settings, which is wrong"
    if [queue.name for queue in queues] != sorted(queues.by_name):
        yield "the queues are not sorted by name"
    if queues.paused != len(paused) or len(paused) > paused_queues.PAUSED_MAX:
        yield f"{queues.paused} queues counted as paused, {len(paused)} found"
    for name, queue in queues.by_name.items():
        statuses = [record.status for record in archived if record.queue == name]
        yield from _check_queue(queue, name, tasks.get(name, []), statuses)


def _check_queue(
    queue: Queue, name: str, tasks: list[Task], archived: list[TaskStatus]
) -> Iterator[str]:
    if queue.name != name:
        yield f"queue {queue.name} is stored under the name {name}"
    counted = Counter(task.status for task in tasks) + Counter(archived)
    for status, number in queue.by_status.items():
        if counted[status] != number:
            yield f"queue {name}: {number} tasks counted as {status}, expected {counted[status]}"
    if queue.size != counted.total():
        yield f"queue {name}: {queue.size} tasks counted, expected {counted.total()}"
    workflows_waiting = sum(task.spec.has_steps and task.status in WAITING for task in tasks)
    if queue.workflows_waiting != workflows_waiting:
        yield f"queue {name}: {queue.workflows_waiting} waiting tasks counted with steps"
    pending = [task for task in tasks if task.status is TaskStatus.PENDING]
    waiting = [task for level in queue.pending.values() for task in level]
    if sorted(waiting, key=by_sort_key) != sorted(pending, key=by_sort_key):
        yield f"queue {name}: its per-priority lists do not match its pending tasks"
    for priority, level in queue.pending.items():
        sort_keys = [task.sort_key for task in level if task.spec.priority == priority]
        if len(sort_keys) != len(level) or sort_keys != sorted(sort_keys):
            yield f"queue {name}: the list for priority {priority} is unsorted or has wrong tasks"


def _check_partitions(state: State) -> Iterator[str]:
    """A queue partition is paused if and only if its queue is."""
    for (name, *_), partition in state.ready.partitions.items():
        queue = state.tables.queues.by_name.get(name)
        if partition.is_paused != (queue is not None and queue.is_paused):
            yield f"queue partition {partition.key}: is_paused differs from its queue"
