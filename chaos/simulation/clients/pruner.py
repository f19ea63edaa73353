"""A simulated operator who cancels and deletes workflows, by their ids and by filters."""

from __future__ import annotations

from typing import Any

from quorate.chaos.simulation.clients.clients import QUEUES, Client
from quorate.chaos.simulation.clients.programs import WORKFLOW
from quorate.chaos.simulation.history import RequestKind
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.rule_versions import TREES_FROM
from quorate.cluster.state_machine.searches.queries import ListTasks
from quorate.cluster.state_machine.tasks.commands import DeleteTask, RemoveDead

_STATUSES = (None, None, TaskStatus.BLOCKED, TaskStatus.PENDING, TaskStatus.FAILED)
_EVERYWHERE = ("*",)


class Pruner(Client):
    """Some of its deletions are those of a token for one queue."""

    async def run(self) -> None:
        count = 0
        while True:
            await self.rest(0.8)
            count += 1
            if self.knows(TREES_FROM) and (command := await self._choose(f"{self.name}-{count}")):
                await self._send(command)

    async def _choose(self, name: str) -> Command[Any] | None:
        roll = self.dice
        wanted = TaskFilter(roll.choice(_STATUSES), roll.choice((None, *QUEUES)))
        is_limited = wanted.queue is not None and roll.random() < 0.5
        queues = (wanted.queue or "",) if is_limited else _EVERYWHERE
        match roll.choices(("cancel", "delete", "purge", "one"), (3, 1, 0.5, 5))[0]:
            case "cancel":
                return ActOnTasks(name, OperationKind.CANCEL, wanted)
            case "delete":
                return ActOnTasks(name, OperationKind.DELETE, wanted, descendants_in=queues)
            case "purge":
                return PurgeQueue(name, roll.choice(QUEUES))
        query = ListTasks(TaskFilter(queue=wanted.queue, type=WORKFLOW), limit=40)
        page = (await self.read(query, kind=RequestKind.STALE)).value
        parents = [] if page is None else [each for each in page.tasks if each.children]
        if not parents:
            return None
        task = roll.choice(parents)
        is_dead = task.status is TaskStatus.FAILED and not task.spec.is_child
        return (RemoveDead if is_dead else DeleteTask)(task.id, descendants_in=queues)

    async def _send(self, command: Command[Any]) -> None:
        await self.write_until_known(lambda _tag: command)
