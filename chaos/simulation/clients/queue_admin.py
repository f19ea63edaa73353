"""Simulated queue administrators: they pause and purge queues, resume tasks and drain workers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from quorate.chaos.simulation.clients.clients import MARK, QUEUES, Client
from quorate.chaos.simulation.history import Outcome
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.searches.queries import ListDead, ListTasks
from quorate.cluster.state_machine.read_only.searches.resume_preview import ListResumable
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import Drain, PauseQueue, ResumeQueue
from quorate.cluster.state_machine.scheduling.queries import ListWorkers
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, RemoveDead, Retry

ACTIONS = (OperationKind.RESUME, OperationKind.CANCEL, OperationKind.DELETE)


class Steward(Client):
    """One administrator, who makes random changes."""

    _operations = 0

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._paused: list[str] = []  # The queues that this administrator has paused.

    async def run(self) -> None:
        acts: tuple[Callable[[], Awaitable[None]], ...] = (
            *(self._pause, self._purge, self._drain, self._act_on_tasks, self._resume_checked),
            *(self._resume_dead, self._remove_dead, self._act_on_one_task) * 2,  # Twice as likely.
        )
        while True:
            await self.rest(self.plan.pause_seconds)
            if self._paused and self.rng.random() < 0.5:
                await self._resume()
            else:
                await self.rng.choice(acts)()

    async def _pause(self) -> None:
        queue = self.rng.choice(QUEUES)
        self._paused.append(queue)
        await self.propose(PauseQueue(queue))

    async def _resume(self) -> None:
        queue = self._paused.pop()
        await self.propose(ResumeQueue(queue))

    async def _purge(self) -> None:
        operation, queue = self._new_operation_id(), self.rng.choice(QUEUES)
        await self.propose(PurgeQueue(operation, queue))

    async def _resume_dead(self) -> None:
        task_filter = TaskFilter(TaskStatus.FAILED, self.rng.choice((None, *QUEUES)))
        await self.propose(ActOnTasks(self._new_operation_id(), OperationKind.RESUME, task_filter))

    async def _resume_checked(self) -> None:
        """List the dead letters, and later resume only those, as a node does."""
        task_filter = TaskFilter(TaskStatus.FAILED)
        resume = ActOnTasks(self._new_operation_id(), OperationKind.RESUME, task_filter)
        found = await self._query(ListResumable(resume))
        if found is not None:
            await self.rest(self.plan.pause_seconds)
            await self.propose(replace(resume, ended_by=found.arrival))

    async def _act_on_tasks(self) -> None:
        operation, action = self._new_operation_id(), self.rng.choice(ACTIONS)
        task_filter = TaskFilter(
            status=self.rng.choice((None, TaskStatus.FAILED, TaskStatus.CANCELLED)),
            queue=self.rng.choice(QUEUES),
            text=MARK if self.plan.body_bytes else None,
        )
        if action is OperationKind.CANCEL and task_filter.status is TaskStatus.FAILED:
            action = OperationKind.CANCEL_FAILED
        await self.propose(ActOnTasks(operation, action, task_filter))

    async def _remove_dead(self) -> None:
        page = await self._query(ListDead(limit=10))
        if page is not None and page.tasks:
            task_id = self.rng.choice(page.tasks).id
            await self.propose(RemoveDead(task_id))

    async def _drain(self) -> None:
        page = await self._query(ListWorkers())
        active = [w.id for w in page.workers if w.status is WorkerStatus.ACTIVE] if page else []
        if active:
            worker_id = self.rng.choice(active)
            await self.propose(Drain(worker_id))

    async def _act_on_one_task(self) -> None:
        page = await self._query(ListTasks(limit=10))
        if page is not None and page.tasks:
            task_id = self.rng.choice(page.tasks).id
            commands = Cancel(task_id), Retry.resuming(task_id), DeleteTask(task_id)
            await self.propose(self.rng.choice(commands))

    async def _query(self, query: Query[Any]) -> Any:
        """Send *query* to a random node; return its result, or None if the request failed."""
        attempt = await self.read(query)
        return attempt.value if attempt.outcome is Outcome.OK else None

    def _new_operation_id(self) -> str:
        self._operations += 1
        return f"{self.name}-{self._operations}"
