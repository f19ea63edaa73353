"""A simulated operator who uses maintenance mode, refuses task types, and cancels operations."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

from quorate.chaos.simulation.clients.clients import QUEUES, Client
from quorate.chaos.simulation.history import Outcome
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.part import GetMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.operations.commands import (
    ActOnTasks,
    CancelOperation,
    PurgeQueue,
)
from quorate.cluster.state_machine.operations.queries import ListOperations
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter

HELD_SECONDS = 2.0  # The mean duration of the mode, and of a type's refusal.


class Maintainer(Client):
    """Applies one restriction at a time. After the faults have ended, it lifts all that remain."""

    is_done = False
    _operations = 0

    async def run(self) -> None:
        while self.world.now < self.plan.seconds:
            await self.rest(HELD_SECONDS)
            await self.rng.choice((self._hold, self._hold, self._refuse))()
            await self._lift()
        while not self.is_done:
            await self.rest(0.2)
            self.is_done = await self._lift()

    async def _hold(self) -> None:
        await self._send(self._operation(), BeginMaintenance(self.name))
        for _ in range(self.rng.randint(1, 3)):
            await self.rest(HELD_SECONDS / 2)
            if self.rng.random() < 0.3:
                await self._send(self._operation())
                continue
            read = await self.read(ListOperations())
            if read.outcome is Outcome.OK and read.value:
                await self._send(CancelOperation(self.rng.choice(read.value).id))

    async def _refuse(self) -> None:
        """Take the type from a recent task, so that children and notifications are refused too."""
        read = await self.read(ListTasks(limit=10))
        if read.outcome is Outcome.OK and read.value.tasks:
            await self._send(RefuseType(self.rng.choice(read.value.tasks).type))
            await self.rest(HELD_SECONDS)

    async def _lift(self) -> bool:
        """End the mode and accept all types. Return whether there was nothing to do."""
        read = await self.read(GetMaintenance())
        if read.outcome is not Outcome.OK:
            return False
        commands: list[Command[Any]] = [AcceptType(type_) for type_, _ in read.value.refused_types]
        if read.value.mode is not None:
            commands.append(EndMaintenance())
        await self._send(*commands)
        return not commands

    async def _send(self, *commands: Command[Any]) -> None:
        """Send the commands at the same moment to one node, so that they often share an entry."""
        node = self.pick()
        writes = [self.write(partial(_ignore_tag, command), node=node) for command in commands]
        await asyncio.gather(*writes)

    def _operation(self) -> Command[Any]:
        self._operations += 1
        name, queue = f"{self.name}-{self._operations}", self.rng.choice(QUEUES)
        if self.rng.random() < 0.3:
            return PurgeQueue(name, queue)
        action = self.rng.choice((OperationKind.RESUME, OperationKind.DELETE))
        return ActOnTasks(name, action, TaskFilter(queue=queue))


def _ignore_tag(command: Command[Any], _tag: str) -> Command[Any]:
    return command
