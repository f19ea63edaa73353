"""Hides task lists whose first task must wait although it has a worker and its limits have room.

Such a task yields to a saving (`flow_control/savings.py`), or waits for room for its notification.
Almost any change can end that, so lists are hidden only within a scheduler pass.
"""

from __future__ import annotations

from quorate.cluster.state_machine.flow_control.savers import Findings
from quorate.cluster.state_machine.flow_control.savings import Saving, list_of
from quorate.cluster.state_machine.memory import notification_room
from quorate.cluster.state_machine.records.ready.sub_queues import Lane, SubQueue, TaskList
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State


class HiddenLists:
    """The lists that are hidden now, and what is known about the reasons."""

    __slots__ = ("findings", "lists")

    def __init__(self) -> None:
        self.lists: list[TaskList] = []
        self.findings = Findings()

    def hide_for_notifications(self, task: Task) -> None:
        """Hide the list of a task whose notification has no room."""
        self._hide(list_of(task))

    def hide_for(self, saving: Saving, task: Task, *, with_bundle: bool) -> None:
        """Hide *task*, and the tasks behind it that want the same units for the same work.

        *with_bundle* says whether that includes the tasks of its bundle that have other limits.
        """
        task_list, limiter = list_of(task), saving.limiter
        if isinstance(task_list, Lane):
            tenant_bundle = task_list.bundled_in
            if limiter.siblings is None:
                # The other members of a bundle do not need this member's own limits.
                is_common = with_bundle and task_list.sub_queue not in limiter.waiters
                task_list = task_list.offered_in() if is_common else task_list.sub_queue
            elif with_bundle and tenant_bundle is not None and tenant_bundle in limiter.waiters:
                tenant_bundle.yields_from = task.sort_key
                task_list = tenant_bundle
        self._hide(task_list)

    def show_again(self, to_check: dict[SubQueue | WorkerGroup, None]) -> None:
        """Show all lists, and add their sub-queues to *to_check*."""
        for task_list in self.lists:
            task_list.is_yielding = False
            task_list.refresh()
            to_check[task_list.offered_in()] = None
        self.lists.clear()
        self.findings = Findings()

    def _hide(self, task_list: TaskList) -> None:
        task_list.is_yielding = True
        task_list.refresh()
        self.lists.append(task_list)


def with_room(state: State, task: Task) -> Task | None:
    """*task*, unless its notification has no room.

    Then it is the notification for which *task* waits, if that is behind it in the same list.
    """
    if task.spec.notify is None or not notification_room.holds_back(state, task):
        return task
    newest = notification_room.unfinished_newest(state)
    is_behind = newest is not None and list_of(task).tasks.get(newest.sort_key) is newest
    return newest if is_behind else None
