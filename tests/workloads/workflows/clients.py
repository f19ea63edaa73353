"""Simulated users of workflows: they submit graphs, and signal, wake, cancel and resume tasks."""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.base.values.new_task import NewTask, Notify, TypeOptions, Unique, UniqueAmong
from quorate.chaos.simulation.clients.clients import QUEUES, TENANTS, Client
from quorate.chaos.simulation.history import RequestKind
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.output.queries import GetOutput
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry, Submit, Wake
from quorate.cluster.state_machine.workflows.commands import Restart, Signal
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.workloads.workflows.programs import (
    DELIVERY,
    SIGNALS,
    WORKFLOW,
    new_workflow,
    some_limits,
)

REPEATED = 0.3  # The share of signals that repeat an earlier one.
_UNFINISHED = (TaskStatus.BLOCKED, TaskStatus.BLOCKED, TaskStatus.PROCESSING, None)
_UNIQUE = Unique(b"running", UniqueAmong.UNFINISHED), Unique(b"workflow", UniqueAmong.WAITING)
_BULK_RESUMES = (OperationKind.RESUME, OperationKind.RETRY_CHILDREN)
_RETRYABLE = (TaskStatus.FAILED, TaskStatus.FAILED, TaskStatus.CANCELLED)


class WorkflowUser(Client):
    """Submits, signals, wakes, cancels and resumes workflows, each in a loop with random pauses."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._count = 0
        self._signals: deque[Signal] = deque(maxlen=5)
        self._sent: Counter[tuple[str, str]] = Counter()  # Signals, by task and name.

    async def run(self) -> None:
        # The cluster must ignore this option for the delivery tasks that it submits itself.
        options = TypeOptions(DELIVERY, notify=Notify(DELIVERY))
        await self.propose(SetTypeOptions((DELIVERY,), (options,)))
        pauses = {self._submit: 0.7, self._signal: 0.25, self._cancel: 0.9, self._resume: 0.7}
        pauses |= {self._wake: 0.8, self._cancel_ended: 1.2, self._delete: 6.0}
        if self.plan.knobs["has_trees"]:
            pauses |= {self._submit: 2.0, self._signal: 2.0, self._resume: 0.15}
        if self.plan.knobs["has_mending"]:
            pauses |= {self._submit: 1.0, self._resume: 0.3}
            pauses |= {self._resume_children: 0.15, self._erase: 2.0}
        await asyncio.gather(*(self._repeat(job, seconds) for job, seconds in pauses.items()))

    async def _repeat(self, job: Callable[[], Awaitable[None]], pause_seconds: float) -> None:
        while True:
            await job()
            await self.rest(pause_seconds)

    async def _submit(self) -> None:
        """Submit a few tasks, which may depend on each other and on an older task."""
        rng = self.rng
        earlier_ids = await self._some_task((None,))
        tasks: list[NewTask] = []
        for _ in range(rng.choice((1, 1, 2, 3))):
            task = new_workflow(
                self,
                self._new_name(),
                depth=0,
                limits=some_limits(rng),
                holds_key=rng.random() < 0.1,
                unique=rng.choice((*[None] * 4, *_UNIQUE)),
                depends_on=tuple(id_ for id_ in earlier_ids if rng.random() < 0.35),
                runs_anyway=rng.random() < 0.5,
            )
            tasks.append(task)
            earlier_ids.append(task.id)
        await self.propose(Submit(tuple(tasks)))

    async def _signal(self) -> None:
        if self._signals and self.rng.random() < REPEATED:
            await self.propose(self.rng.choice(self._signals))
            return
        for task_id in await self._some_task((*_UNFINISHED, TaskStatus.FAILED)):
            label, name = self._new_name(), self.rng.choice(SIGNALS)
            self._sent[task_id, name] += 1  # Each name uses the same ids.
            signal_id = f"{self.name}#{self._sent[task_id, name]}"
            signal = Signal(task_id, name, self.body(label), signal_id=signal_id)
            self._signals.append(signal)
            await self.propose(signal)
            kind = self.rng.choice((GetSteps, GetOutput))
            await self.read(kind(task_id), kind=RequestKind.STALE)

    async def _wake(self) -> None:
        if self.rng.random() < 0.2:
            selection = TaskFilter(TaskStatus.BLOCKED, self.rng.choice(QUEUES))
            await self.propose(ActOnTasks(self._new_name(), OperationKind.WAKE, selection))
            return
        for task_id in await self._some_task(_UNFINISHED):
            await self.propose(Wake(task_id))

    async def _cancel(self) -> None:
        # The children of steps that were just discarded may still be undoing their work.
        recent = [attempt.request for attempt in self.history.attempts[-100:]]
        discarding = [sent for sent in recent if isinstance(sent, Restart | Retry)]
        if discarding and self.rng.random() < 0.3:
            await self.propose(Cancel(self.rng.choice(discarding).task_id, force=True))
            return
        for task_id in await self._some_task(_UNFINISHED):
            await self.propose(Cancel(task_id, force=self.rng.random() < 0.3))

    async def _cancel_ended(self) -> None:
        """Cancel a task that a resume could run, or all failed tasks of a queue."""
        if self.rng.random() < 0.1:
            selection = TaskFilter(TaskStatus.FAILED, self.rng.choice(QUEUES))
            await self.propose(ActOnTasks(self._new_name(), OperationKind.CANCEL_FAILED, selection))
            return
        for task_id in await self._some_task(_RETRYABLE):
            await self.propose(Cancel(task_id, force=self.rng.random() < 0.15))

    async def _resume(self) -> None:
        """Resume a task as it is, or go forward or back from one of its steps."""
        rng, has_trees = self.rng, self.plan.knobs["has_trees"]
        task_ids = await self._some_root() if has_trees else await self._some_task(_RETRYABLE)
        for task_id in task_ids:
            page = (await self.read(GetSteps(task_id))).value
            has_start = page is not None and page.steps and rng.random() < 0.5 - 0.2 * has_trees
            resume = Retry.resuming(
                task_id,
                rng.choice(page.steps).name if has_start else None,
                self._visible(),
                keeps_keys=rng.random() < 0.4,
                keeps_signals=rng.random() < 0.3,
            )
            await self.propose(resume)

    async def _resume_children(self) -> None:
        """Resume a task that is usually a child, or many tasks."""
        is_alone = self.rng.random() < 0.2
        if self.rng.random() < 0.2:
            kind, selection = (
                self.rng.choice(_BULK_RESUMES),
                TaskFilter(self.rng.choice(_RETRYABLE)),
            )
            await self.propose(ActOnTasks(self._new_name(), kind, selection))
        for task_id in await self._some_task(_RETRYABLE):
            await self.propose(
                Retry.resuming(task_id, None, self._visible(), may_be_alone=is_alone)
            )

    def _visible(self) -> tuple[str, ...] | None:
        """The queues of the token for a resume."""
        return self.rng.choice((None, None, QUEUES[:1])) if self.plan.knobs["has_mending"] else None

    async def _erase(self) -> None:
        if tenant := self.rng.choice(TENANTS):
            await self.propose(EraseTenant(self._new_name(), tenant))

    async def _delete(self) -> None:
        for task_id in await self._some_task((*_RETRYABLE, TaskStatus.BLOCKED)):
            await self.propose(DeleteTask(task_id))

    async def _some_task(self, statuses: tuple[TaskStatus | None, ...]) -> list[str]:
        """A list with the id of one workflow that has one of the *statuses*, or an empty list."""
        selection = TaskFilter(status=self.rng.choice(statuses), type=WORKFLOW)
        page = (await self.read(ListTasks(selection, limit=10), kind=RequestKind.STALE)).value
        return [self.rng.choice(page.tasks).id] if page is not None and page.tasks else []

    async def _some_root(self) -> list[str]:
        """Like `_some_task`, for a retryable task that is no child."""
        selection = TaskFilter(status=self.rng.choice(_RETRYABLE), type=WORKFLOW)
        page = (await self.read(ListTasks(selection, limit=30), kind=RequestKind.STALE)).value
        roots = [] if page is None else [task.id for task in page.tasks if not task.spec.is_child]
        return [self.rng.choice(roots)] if roots else []

    def _new_name(self) -> str:
        self._count += 1
        return f"{self.name}-{self._count}"
