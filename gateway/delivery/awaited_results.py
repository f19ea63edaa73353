"""Decides whether anything waits for a task's result.

If nothing does, the result may be held back briefly to share a log entry with the next write (see
`cluster/replication/lingering.py`). A wrong guess only delays a result, or costs an extra entry.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.gateway.delivery.notifier import Notifier


def are_awaited(replica: Replica, notifier: Notifier, task_ids: Iterable[str]) -> bool:
    """Whether a caller on any node, or another task, may wait for the end of one of these tasks."""
    for task_id in task_ids:
        if notifier.is_task_watched(task_id) or _holds_others_up(replica.machine.state, task_id):
            return True
    return replica.may_be_watched_elsewhere


def _holds_others_up(state: State, task_id: str) -> bool:
    task = state.task(task_id)
    if task is None or task.run is None or task.run.worker_id is None:
        return True
    spec = task.spec
    worker = state.tables.workers.get(task.run.worker_id)
    return (
        worker is None
        or not worker.free_slots  # A task may wait for its slot, or the worker is stopping.
        or not worker.is_standing  # It asks for its next task only after the reply.
        or task.has_key
        or spec.has_limiters
        or spec.is_child
        or spec.has_steps
        or spec.notify is not None
        or spec.schedule is not None
        or (task.extras is not None and task.extras.unique is not None)
        or task_id in state.of(Workflows).dependants
    )
