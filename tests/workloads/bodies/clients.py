"""A simulated client that needs old bodies: it reads earlier tasks, and takes backups."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from quorate.base.errors import QuorateError, StorageError
from quorate.chaos.simulation.clients.caller import ConnectionBroken, NotServed
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.history import RequestKind
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.workloads.bodies.invariants import BodyPromises

READ_SECONDS = 0.15
BACKUP_SECONDS = 2.0
PATIENCE_SECONDS = 90.0  # A backup reads hundreds of small packs.
# How long a backup's reader waits before the first part. Meanwhile, the node collects bodies.
STALLS_SECONDS = (0.0, 0.5, 2.0)


class Archivist(Client):
    """Keeps reading earlier tasks and taking backups, through random nodes."""

    async def run(self) -> None:
        await asyncio.gather(self._read_tasks(), self._take_backups())

    async def _read_tasks(self) -> None:
        while True:
            await self.rest(READ_SECONDS)
            requests = (attempt.request for attempt in self.history.attempts)
            submits = [request for request in requests if isinstance(request, Submit)]
            if submits:
                task = self.rng.choice(self.rng.choice(submits).tasks)
                await self.read(GetTask(task.id), kind=RequestKind.STALE)

    async def _take_backups(self) -> None:
        while True:
            await self.rest(BACKUP_SECONDS)
            with suppress(QuorateError, NotServed, ConnectionBroken, TimeoutError):
                await self.back_up(self.pick(), stall_seconds=self.rng.choice(STALLS_SECONDS))

    async def back_up(self, node: SimulatedNode, *, stall_seconds: float = 0.0) -> None:
        """Take a backup from *node*, and have it checked. Raises the same errors as `ask`."""
        bodies = self.cluster.watcher(BodyPromises)

        async def copy_of(replica: Replica) -> bytes:
            async with replica.copy() as copy:
                await asyncio.sleep(stall_seconds)
                try:
                    return b"".join([part async for part in copy.parts()])
                except StorageError as error:
                    bodies.backed_up(node, error)
                    raise

        bodies.backed_up(node, await self.ask(node, copy_of, timeout_seconds=PATIENCE_SECONDS))
