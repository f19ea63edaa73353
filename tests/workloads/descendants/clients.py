"""A simulated operator who cancels and deletes workflows, by their ids and by filters."""

from __future__ import annotations

import asyncio
from typing import Any

from quorate.chaos.simulation.clients.clients import QUEUES, Client
from quorate.chaos.simulation.history import RequestKind
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import DeleteTask, RemoveDead
from quorate.cluster.state_machine.workflows.commands import AddSteps
from tests.workloads.workflows.programs import WORKFLOW

_STATUSES = (None, None, TaskStatus.BLOCKED, TaskStatus.PENDING, TaskStatus.FAILED)
_EVERYWHERE = ("*",)


class Pruner(Client):
    """Cancels and deletes workflows. Some deletions act like a token that has only one queue."""

    async def run(self) -> None:
        await asyncio.gather(self._prune(), self._follow_children())

    async def _follow_children(self) -> None:
        """Act while a child is new. Compensations and deep trees are rare, and do not last."""
        seen = 0
        while True:
            await self.rest(0.05)
            requests = [attempt.request for attempt in self.history.attempts[seen:]]
            seen = len(self.history.attempts)
            for request in requests:
                if isinstance(request, AddSteps) and request.tasks:
                    await self._interfere(request)

    async def _interfere(self, added: AddSteps) -> None:
        name = f"{self.name}-at-{len(self.history.attempts)}"
        if added.steps[0].compensates:
            task_filter = TaskFilter(queue=added.tasks[0].spec.queue)
            await self.propose(ActOnTasks(name, OperationKind.CANCEL, task_filter))
            return
        task = (await self.read(GetTask(added.task_id), kind=RequestKind.STALE)).value
        parent = task and task.extras and task.extras.parent
        if parent and self.rng.random() < 0.5:
            await self.propose(DeleteTask(parent, descendants_in=_EVERYWHERE))
        elif self.rng.random() < 0.1:
            await self.propose(ActOnTasks(name, OperationKind.CANCEL, TaskFilter()))

    async def _prune(self) -> None:
        count = 0
        while True:
            await self.rest(0.8)
            count += 1
            name = f"{self.name}-{count}"
            if command := await self._choose(name):
                await self.propose(command)

    async def _choose(self, name: str) -> Command[Any] | None:
        rng = self.rng
        task_filter = TaskFilter(rng.choice(_STATUSES), rng.choice((None, *QUEUES)))
        is_limited = task_filter.queue is not None and rng.random() < 0.5
        queues = (task_filter.queue or "",) if is_limited else _EVERYWHERE
        match rng.choices(("cancel", "delete", "purge", "one"), (2, 1, 0.5, 4))[0]:
            case "cancel":
                return ActOnTasks(name, OperationKind.CANCEL, task_filter)
            case "delete":
                return ActOnTasks(name, OperationKind.DELETE, task_filter, descendants_in=queues)
            case "purge":
                return PurgeQueue(name, rng.choice(QUEUES))
        query = ListTasks(TaskFilter(queue=task_filter.queue, type=WORKFLOW), limit=40)
        page = (await self.read(query, kind=RequestKind.STALE)).value
        parents = [] if page is None else [view for view in page.tasks if view.children]
        if not parents:
            return None
        task = rng.choice(parents)
        is_dead = task.status is TaskStatus.FAILED and not task.spec.is_child
        return (RemoveDead if is_dead else DeleteTask)(task.id, descendants_in=queues)
