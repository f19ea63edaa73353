"""Finds the ended tasks that a later task with the same ordering key has *overtaken*.

That task has completed, or is due. A resume would run the older task after it, and so may write old
data over new. A resume by filters leaves such a task out, unless it is asked to take it.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from quorate.base.values.rule_versions import OVERTAKEN_FROM
from quorate.cluster.state_machine.archive.search import BLOCK_WORK, Search
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task, key_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps.child_retries import Relatives

_Key = tuple[str, str]  # A queue and an ordering key.
_RESUMES = (OperationKind.RESUME, OperationKind.RETRY_CHILDREN)


class Overtaking:
    """Serves one query or command, and so reads each line of tasks only once.

    A task counts as overtaken if an ancestor is, because its resume would resume that too.
    """

    def __init__(
        self, state: State, relatives: Relatives, kind: OperationKind, *, takes_overtaken: bool
    ) -> None:
        self.examined = 0  # The cost so far.
        self._state, self._relatives = state, relatives
        self._is_on = kind in _RESUMES and not takes_overtaken
        self._is_on &= state.machine_version >= OVERTAKEN_FROM
        self._newest_due: dict[_Key, int] = {}

    def by_due_task(self, task: Task) -> bool:
        """Whether a task that has not ended has overtaken *task*."""
        return any(self._due_number(key) > number for key, number in self._places(task))

    def by_any_task(self, task: Task) -> bool:
        """Whether *task* was overtaken. This reads the archive, so only a query may ask it."""
        return self.by_due_task(task) or any(map(self._has_completed_after, self._places(task)))

    def _places(self, task: Task) -> Iterator[tuple[_Key, int]]:
        """The key and the number of each task of the lineage that has left its line."""
        for one in self._relatives.lineage(task) if self._is_on else ():
            if (name := key_of(one)) is not None and one.status.is_final and not one.has_key:
                yield (one.spec.queue, name), one.number

    def _due_number(self, key: _Key) -> int:
        """The number of the newest task that holds the key or waits for it, or 0."""
        if key not in self._newest_due:
            queue = self._state.tables.queues.by_name.get(key[0])
            line = None if queue is None else queue.keys.get(key[1])
            tasks = [] if line is None else [line.owner, *(line.waiting or ())]
            due = [task for task in tasks if task and (task.has_key or not task.status.is_final)]
            self._newest_due[key] = max([task.number for task in due], default=0)
        return self._newest_due[key]

    def _has_completed_after(self, place: tuple[_Key, int]) -> bool:
        (queue, name), number = place
        if self._completed.get((queue, name), 0) > number:
            return True
        search = Search(self._state, TaskFilter(COMPLETED, queue, key=name))
        self.examined += BLOCK_WORK * search.may_read_archive
        return any(step.task for step in search.archived_after(number))

    @cached_property
    def _completed(self) -> dict[_Key, int]:
        """The number of the newest completed task of each key that is still in memory."""
        return {
            (task.spec.queue, task.extras.key): task.number
            for page in self._state.tables.listing.pages()
            if page.statuses[COMPLETED]
            for task in page.tasks
            if task.extras is not None and task.extras.key is not None and task.status is COMPLETED
        }
