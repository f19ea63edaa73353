"""Checks that commands, reads and searches treat archived tasks like any other.

The model is a dict that follows the events, and knows nothing of blocks or indexes. Other checkers
cover why tasks are removed (`queues/`, `disk_quota/`), keys (`idempotency/`), files (`bodies/`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from quorate.base.values.events import Event
from quorate.base.values.new_task import NO_EXTRAS, TaskSpec
from quorate.chaos.simulation.history import Attempt
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Command, Refusal, Refused
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import FINAL, TaskStatus
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import (
    CountTasks,
    GetTask,
    ListDead,
    ListTasks,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    DeleteTask,
    RemoveDead,
    Retry,
    Submit,
)
from quorate.cluster.state_machine.tasks.queries import GetStatus

EXISTS = "a task is found until it is removed, and no longer"
ONE_ID = "one id, one task"
SEARCH = "a search finds exactly the tasks that match"


class _Task(NamedTuple):
    number: int = 0
    spec: TaskSpec = TaskSpec("", "")
    meta: tuple[tuple[str, str], ...] = ()
    status: str | None = None

    def matches(self, selection: TaskFilter) -> bool:
        return (
            selection.status in (None, self.status)
            and selection.queue in (None, self.spec.queue)
            and selection.type in (None, self.spec.type)
            and set(selection.meta) <= set(self.meta)
        )


class ArchivePromises:
    """Tracks all tasks by their events. From the state it reads only their specs."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._tasks: dict[str, _Task] = {}  # In the order in which they got their statuses.
        self._removed: set[str] = set()

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        # The order of events and commands within the entry is not known.
        unsure = {event.task_id for event in events if event.kind in ("submitted", "removed")}
        for command, reply in replies:
            for task_id, exists in _claims(command, reply):
                if task_id not in unsure and exists != (task_id in self._tasks):
                    yield EXISTS, f"{command.op} about {task_id} got {reply}"
        for event in events:
            if event.task_id is not None:
                yield from self._follow(event.task_id, event)

    def read(self, read: Attempt) -> Iterator[Finding]:
        """Check a query result that a client got after the newest entry."""
        if not (read.may_skip_tasks or self._agrees(read.request, read.value)):
            rule = EXISTS if isinstance(read.request, GetTask) else SEARCH
            yield rule, f"{read.process} at {read.index} on {read.node}: {read.request}"

    def finished(self) -> Iterator[Finding]:
        """After the last entry, check the status of every task that has ever existed."""
        for task_id in (*self._tasks, *sorted(self._removed)):
            view = self._machine.answer(GetStatus(task_id))
            if not self._agrees(GetTask(task_id), view):
                yield EXISTS, f"{task_id} is {view} at the end"

    def _follow(self, task_id: str, event: Event) -> Iterator[Finding]:
        task = self._tasks.get(task_id)
        if event.kind == "submitted":
            if task is not None:
                yield ONE_ID, f"{task_id} was {task.status}, and was added again at {event.index}"
            self._tasks[task_id] = self._new(task_id)._replace(status=event.status)
        elif task is None:
            yield EXISTS, f"{task_id} does not exist, but is {event.kind} at {event.index}"
        elif event.kind == "removed":
            del self._tasks[task_id]
            self._removed.add(task_id)
        elif event.status != task.status:
            # `pop` moves the task to the end, which gives the order in which `ListDead` lists.
            self._tasks[task_id] = self._tasks.pop(task_id)._replace(status=event.status)

    def _new(self, task_id: str) -> _Task:
        task = self._machine.state.task(task_id)
        if task is None:
            return _Task()  # The same entry has removed it.
        return _Task(task.number, task.spec.plain, (task.extras or NO_EXTRAS).meta)

    def _agrees(self, query: object, result: Any) -> bool:
        """Whether *result* is what the model gives. True for queries that it does not cover."""
        match query:
            case GetTask(task_id):
                return bool((result and result.status) == self._tasks.get(task_id, _Task()).status)
            case ListTasks(selection, _, cursor):
                numbers = {task.number: key for key, task in self._matching(selection).items()}
                # A page has the tasks from its own cursor down to that of the next page.
                low = result.next or 0
                high = float("inf") if cursor is None else cursor
                expected = [numbers[at] for at in sorted(numbers, reverse=True) if low <= at < high]
                return [view.id for view in result.tasks] == expected
            case ListDead(queue, type_, _, None):
                failed = self._matching(TaskFilter(TaskStatus.FAILED, queue, type_))
                dead = [key for key, task in failed.items() if not task.spec.is_child]
                first_page = dead if result.next is None else dead[: len(result.tasks)]
                return ([view.id for view in result.tasks], result.total) == (first_page, len(dead))
            case CountTasks(OperationKind.DELETE, selection, None) if result.next is None:
                tasks = self._matching(selection).items()
                return bool(result.matching == sum(self._is_deletable(*task) for task in tasks))
        return True

    def _is_deletable(self, task_id: str, task: _Task) -> bool:
        if task.status in FINAL:
            return task.status != "processing"
        stored = self._machine.state.task(task_id)
        return task.status != "processing" and not (stored and stored.spec.has_steps)

    def _matching(self, selection: TaskFilter) -> dict[str, _Task]:
        return {key: task for key, task in self._tasks.items() if task.matches(selection)}


def _claims(command: Command[Any], reply: Any) -> Iterator[tuple[str, bool]]:
    """Yield `(task_id, exists)` for each task whose existence *reply* confirms or denies."""
    refusal = reply.refusal if isinstance(reply, Refused) else None
    is_conclusive = refusal in (None, Refusal.TASK_UNKNOWN)
    if isinstance(command, Cancel | Retry | RemoveDead | DeleteTask) and is_conclusive:
        yield command.task_id, refusal is None
    if not isinstance(command, Submit) or len(command.tasks) > 1:
        return
    new = command.tasks[0]
    extras = new.extras or NO_EXTRAS
    if refusal is None and not reply.tasks[0].is_duplicate:
        yield from ((task_id, True) for task_id in extras.depends_on)
    elif refusal is None and new.idempotency is None and extras.unique is None:
        # A duplicate by its id, or a debounced submission that has joined an earlier task.
        earlier_id = reply.tasks[0].task_id if extras.debounce else new.id
        yield earlier_id, True
    elif refusal is Refusal.DEPENDENCY_UNKNOWN and len(extras.depends_on) == 1:
        yield extras.depends_on[0], False
